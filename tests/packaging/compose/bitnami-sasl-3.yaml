# A controller and two brokers with SASL, for bitnami/kafka, with the one variable that the image's
# error asks for.
x-image: &image localhost/rookery:0.5.0-kafka
x-settings: &settings
  ROOKERY_CLUSTER_SECRET: ${CLUSTER_SECRET}
  KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@controller:9090
  KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CFG_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CLIENT:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
  KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL: PLAIN
  KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL: PLAIN
  KAFKA_CLIENT_USERS: billing
  KAFKA_CLIENT_PASSWORDS: for-clients
  KAFKA_INTER_BROKER_PASSWORD: between-brokers
  KAFKA_CONTROLLER_PASSWORD: between-controllers

services:
  controller:
    image: *image
    environment:
      <<: *settings
      KAFKA_CFG_NODE_ID: 0
      KAFKA_CFG_PROCESS_ROLES: controller
      KAFKA_CFG_LISTENERS: CONTROLLER://:9090
  kafka-1:
    image: *image
    ports: ["127.0.0.1:9092:9092"]
    environment:
      <<: *settings
      KAFKA_CFG_NODE_ID: 1
      KAFKA_CFG_PROCESS_ROLES: broker
      KAFKA_CFG_LISTENERS: CLIENT://:9092,INTERNAL://:19092
      KAFKA_CFG_ADVERTISED_LISTENERS: CLIENT://localhost:9092,INTERNAL://kafka-1:19092
  kafka-2:
    image: *image
    ports: ["127.0.0.1:9093:9093"]
    environment:
      <<: *settings
      KAFKA_CFG_NODE_ID: 2
      KAFKA_CFG_PROCESS_ROLES: broker
      KAFKA_CFG_LISTENERS: CLIENT://:9093,INTERNAL://:19092
      KAFKA_CFG_ADVERTISED_LISTENERS: CLIENT://localhost:9093,INTERNAL://kafka-2:19092
