# One node with only TLS, as written for apache/kafka. It has a variable that Kafka ignores.
services:
  kafka:
    image: localhost/rookery:0.5.0-kafka
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["${SECRETS}:/etc/kafka/secrets:ro"]
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: QUORUM
      KAFKA_LISTENERS: SSL://:9092,BROKERS://:9094,QUORUM://:9093
      KAFKA_ADVERTISED_LISTENERS: SSL://localhost:9092,BROKERS://kafka:9094
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: SSL:SSL,BROKERS:SSL,QUORUM:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: BROKERS
      KAFKA_SSL_KEYSTORE_FILENAME: kafka.keystore.jks
      KAFKA_SSL_KEYSTORE_CREDENTIALS: store-password
      KAFKA_SSL_KEY_CREDENTIALS: store-password
      KAFKA_SSL_TRUSTSTORE_FILENAME: kafka.truststore.jks
      KAFKA_SSL_TRUSTSTORE_CREDENTIALS: store-password
      KAFKA_SSL_CLIENT_AUTH: required
      KAFKA_SSL_ENABLED_MECHANISMS: SSL
