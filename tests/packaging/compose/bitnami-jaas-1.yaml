# One node for bitnami/kafka, whose entry point writes the JAAS file. Its listeners take the default
# peer port, and it names no quorum.
services:
  kafka:
    image: localhost/rookery:0.5.0-kafka
    ports: ["127.0.0.1:9092:9092"]
    environment:
      KAFKA_CFG_LISTENERS: SASL_PLAINTEXT://:9092,PLAINTEXT://:9192
      KAFKA_CFG_ADVERTISED_LISTENERS: SASL_PLAINTEXT://localhost:9092,PLAINTEXT://kafka:9192
      KAFKA_OPTS: -Djava.security.auth.login.config=/opt/bitnami/kafka/config/kafka_jaas.conf
    entrypoint:
      - /bin/bash
      - -c
      - |
        cat >/opt/bitnami/kafka/config/kafka_jaas.conf <<END
        KafkaServer {
          org.apache.kafka.common.security.scram.ScramLoginModule required username="sample" password="sample";
          org.apache.kafka.common.security.plain.PlainLoginModule required user_billing="from-the-file";
        };
        END
        exec /entrypoint.sh /run.sh
