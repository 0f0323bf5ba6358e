# One node, as written for apache/kafka. In all these files, the host reaches the first broker at
# port 9092, and the service `topics` creates the topic `orders`.
services:
  kafka:
    image: localhost/rookery:0.5.0-kafka
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["data:/var/lib/kafka/data"]
    environment:
      KAFKA_LISTENERS: INTERNAL://:19092,HOST://:9092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka:19092,HOST://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT
    healthcheck:
      test: /opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092
      interval: 1s
      retries: 60
  topics:
    image: localhost/rookery:0.5.0-kafka
    depends_on: {kafka: {condition: service_healthy}}
    command: /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:19092 --create --if-not-exists --topic orders
volumes:
  data:
