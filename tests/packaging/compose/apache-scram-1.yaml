# One node with SCRAM, for apache/kafka. An init container formats the volume as root, and the node
# starts from a file of its own.
x-image: &image localhost/rookery:0.5.0-kafka
x-volumes: &volumes ["data:/var/lib/kafka/data", "./secured/scram.properties:/config/server.properties:ro"]

services:
  format:
    image: *image
    user: root
    volumes: *volumes
    command: >
      /opt/kafka/bin/kafka-storage.sh format --ignore-formatted --cluster-id 7Qm0uZs1TzSxkE4c2b9VhA
      --config /config/server.properties
      --add-scram 'SCRAM-SHA-256=[name=billing,password=short-hash]'
      --add-scram 'SCRAM-SHA-512=[name="billing",password="long hash=]",iterations=8192]'
  kafka:
    image: *image
    depends_on: {format: {condition: service_completed_successfully}}
    ports: ["127.0.0.1:9092:9092"]
    volumes: *volumes
    entrypoint: /opt/kafka/bin/kafka-server-start.sh
    command: /config/server.properties --override advertised.listeners=APPS://localhost:9092
volumes:
  data:
