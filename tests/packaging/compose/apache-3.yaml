# Three brokers and a separate controller, as written for apache/kafka.
x-settings: &settings
  CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 10@controller:9093
  KAFKA_LOG_DIRS: /tmp/kraft-combined-logs
x-broker: &broker
  KAFKA_PROCESS_ROLES: broker
  KAFKA_LISTENERS: PLAINTEXT://:19092,PLAINTEXT_HOST://:9092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT

services:
  controller:
    image: localhost/rookery:0.5.0-kafka
    volumes: ["metadata:/tmp/kraft-combined-logs"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 10
      KAFKA_PROCESS_ROLES: controller
      KAFKA_LISTENERS: CONTROLLER://:9093
    healthcheck: {test: nc -z localhost 9093, interval: 1s, retries: 60}
  kafka-1:
    image: localhost/rookery:0.5.0-kafka
    depends_on: [controller]
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["data-1:/tmp/kraft-combined-logs"]
    environment:
      <<: [*settings, *broker]
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-1:19092,PLAINTEXT_HOST://localhost:9092
    healthcheck:
      test: ./opt/kafka/bin/kafka-cluster.sh cluster-id --bootstrap-server :9092
      interval: 1s
      retries: 60
  kafka-2:
    image: localhost/rookery:0.5.0-kafka
    depends_on: [controller]
    ports: ["127.0.0.1:9093:9092"]
    volumes: ["data-2:/tmp/kraft-combined-logs"]
    environment:
      <<: [*settings, *broker]
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-2:19092,PLAINTEXT_HOST://localhost:9093
    healthcheck:
      test: /opt/kafka/bin/kafka-topics.sh --bootstrap-server localhost:19092 --list
      interval: 1s
      retries: 60
  kafka-3:
    image: localhost/rookery:0.5.0-kafka
    depends_on: [controller]
    ports: ["127.0.0.1:9094:9092"]
    volumes: ["data-3:/tmp/kraft-combined-logs"]
    environment:
      <<: [*settings, *broker]
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-3:19092,PLAINTEXT_HOST://localhost:9094
    healthcheck:
      test: /opt/kafka/bin/kafka-metadata-quorum.sh --bootstrap-server localhost:19092 describe --status
      interval: 1s
      retries: 60
  topics:
    image: localhost/rookery:0.5.0-kafka
    depends_on:
      kafka-1: {condition: service_healthy}
      kafka-2: {condition: service_healthy}
      kafka-3: {condition: service_healthy}
    working_dir: /opt/kafka/bin
    command: >
      ./kafka-topics.sh --bootstrap-server kafka-1:19092,kafka-2:19092 --create --if-not-exists --topic orders
      --partitions 6 --replication-factor 3
volumes:
  metadata:
  data-1:
  data-2:
  data-3:
