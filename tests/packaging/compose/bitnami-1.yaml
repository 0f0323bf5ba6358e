# One node, as written for bitnami/kafka.
services:
  kafka:
    image: localhost/rookery:0.5.0-kafka
    user: "1001"
    ports: ["127.0.0.1:9092:9094"]
    volumes: ["data:/bitnami"]
    environment:
      - ALLOW_PLAINTEXT_LISTENER=yes
      - KAFKA_ENABLE_KRAFT=yes
      - KAFKA_CFG_NODE_ID=0
      - KAFKA_CFG_PROCESS_ROLES=controller,broker
      - KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@kafka:9093
      - KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
      - KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093,EXTERNAL://:9094
      - KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092,EXTERNAL://localhost:9092
      - KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT,PLAINTEXT:PLAINTEXT
      - KAFKA_CFG_NUM_PARTITIONS=
    healthcheck:
      test: kafka-topics.sh --list --bootstrap-server 127.0.0.1:9092
      interval: 1s
      retries: 60
  topics:
    image: localhost/rookery:0.5.0-kafka
    depends_on: {kafka: {condition: service_healthy}}
    entrypoint: >
      bash /opt/bitnami/kafka/bin/kafka-topics.sh --create --if-not-exists --topic=orders --partitions=3
      --bootstrap-server=kafka:9092
volumes:
  data:
