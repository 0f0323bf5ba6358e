# Three nodes, as written for bitnami/kafka. They advertise their own host names to each other.
x-settings: &settings
  KAFKA_KRAFT_CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
  KAFKA_CFG_PROCESS_ROLES: controller,broker
  KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@kafka-0:9093,1@kafka-1:9093,2@kafka-2:9093
  KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CFG_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,EXTERNAL://:9094
  KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT,PLAINTEXT:PLAINTEXT
  KAFKA_CFG_INTER_BROKER_LISTENER_NAME: PLAINTEXT
x-node: &node
  image: localhost/rookery:0.5.0-kafka
  healthcheck:
    test: kafka-broker-api-versions.sh --bootstrap-server localhost:9092 | grep -q 'id:'
    interval: 1s
    retries: 60

services:
  kafka-0:
    <<: *node
    ports: ["127.0.0.1:9092:9094"]
    volumes: ["data-0:/bitnami/kafka"]
    environment:
      <<: *settings
      KAFKA_CFG_NODE_ID: 0
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://:9092,EXTERNAL://localhost:9092
  kafka-1:
    <<: *node
    ports: ["127.0.0.1:9093:9094"]
    volumes: ["data-1:/bitnami/kafka"]
    environment:
      <<: *settings
      KAFKA_CFG_NODE_ID: 1
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://:9092,EXTERNAL://localhost:9093
  kafka-2:
    <<: *node
    ports: ["127.0.0.1:9094:9094"]
    volumes: ["data-2:/bitnami/kafka"]
    environment:
      <<: *settings
      KAFKA_CFG_NODE_ID: 2
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://:9092,EXTERNAL://localhost:9094
  topics:
    image: localhost/rookery:0.5.0-kafka
    depends_on:
      kafka-0: {condition: service_healthy}
      kafka-1: {condition: service_healthy}
      kafka-2: {condition: service_healthy}
    command: >
      kafka-topics.sh --bootstrap-server kafka-0:9092 --create --if-not-exists --topic orders --partitions 6
      --replication-factor 3
volumes:
  data-0:
  data-1:
  data-2:
