# Three nodes, as written for confluentinc/cp-kafka.
x-settings: &settings
  CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:29093,2@kafka-2:29093,3@kafka-3:29093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENERS: INTERNAL://0.0.0.0:29092,CONTROLLER://0.0.0.0:29093,EXTERNAL://0.0.0.0:9092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_MIN_INSYNC_REPLICAS: 2

services:
  kafka-1:
    image: localhost/rookery:0.5.0-kafka
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["data-1:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka-1:29092,EXTERNAL://localhost:9092
    healthcheck:
      test: cub kafka-ready -b localhost:29092 1 10
      interval: 1s
      retries: 60
  kafka-2:
    image: localhost/rookery:0.5.0-kafka
    ports: ["127.0.0.1:9093:9092"]
    volumes: ["data-2:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka-2:29092,EXTERNAL://localhost:9093
    healthcheck:
      test: nc -z localhost 9092 || exit 1
      interval: 1s
      retries: 60
  kafka-3:
    image: localhost/rookery:0.5.0-kafka
    ports: ["127.0.0.1:9094:9092"]
    volumes: ["data-3:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka-3:29092,EXTERNAL://localhost:9094
    healthcheck:
      test: timeout 5 bash -c '</dev/tcp/localhost/9092'
      interval: 1s
      retries: 60
  topics:
    image: localhost/rookery:0.5.0-kafka
    command: >
      bash -c 'cub kafka-ready -b kafka-1:29092 3 120 && kafka-topics --bootstrap-server kafka-1:29092 --create
      --if-not-exists --topic orders --partitions 6 --replication-factor 3 --config retention.ms=3600000'
volumes:
  data-1:
  data-2:
  data-3:
