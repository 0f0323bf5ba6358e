# One node with SASL on every listener, as written for bitnami/kafka. It names the JAAS file and the
# client properties that the image generates, and the place to which it copies the stores.
services:
  kafka:
    image: localhost/rookery:0.5.0-kafka
    user: "1001"
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["${SECRETS}:/bitnami/kafka/config/certs:ro"]
    environment:
      - KAFKA_CFG_NODE_ID=0
      - KAFKA_CFG_PROCESS_ROLES=controller,broker
      - KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@kafka:9093
      - KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
      - KAFKA_CFG_INTER_BROKER_LISTENER_NAME=INTERNAL
      - KAFKA_CFG_LISTENERS=CLIENT://:9092,CONTROLLER://:9093,INTERNAL://:9094
      - KAFKA_CFG_ADVERTISED_LISTENERS=CLIENT://localhost:9092,INTERNAL://kafka:9094
      - KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_SSL,CONTROLLER:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT
      - KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=SCRAM-SHA-512
      - KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=SCRAM-SHA-256
      - KAFKA_CFG_SSL_KEYSTORE_LOCATION=/opt/bitnami/kafka/config/certs/kafka.keystore.jks
      - KAFKA_CERTIFICATE_PASSWORD=for-the-stores
      - KAFKA_CLIENT_USERS=billing,shipping
      - KAFKA_CLIENT_PASSWORDS=a"b\c,second
      - KAFKA_INTER_BROKER_USER=brokers
      - KAFKA_INTER_BROKER_PASSWORD=between-brokers
      - KAFKA_CONTROLLER_PASSWORD=between-controllers
      - KAFKA_OPTS=-Djava.security.auth.login.config=/opt/bitnami/kafka/config/kafka_jaas.conf
    healthcheck:
      test: >
        kafka-topics.sh --list --bootstrap-server localhost:9092
        --command-config /opt/bitnami/kafka/config/producer.properties
