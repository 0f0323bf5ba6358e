# One node with a JAAS file and ACLs, for confluentinc/cp-kafka. Its format step adds one SCRAM
# user, and a second container another.
x-image: &image localhost/rookery:0.5.0-kafka
x-jaas: &jaas -Djava.security.auth.login.config=/etc/kafka/secrets/jaas.conf

services:
  kafka:
    image: *image
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["./secured:/etc/kafka/secrets:ro", "data:/var/lib/kafka/data"]
    command:
      - bash
      - -c
      - |
        /etc/confluent/docker/configure
        kafka-storage format -g -t $$CLUSTER_ID -c /etc/kafka/kafka.properties \
          -S 'SCRAM-SHA-256=[name=billing,password=from-format]'
        exec /etc/confluent/docker/launch
    environment:
      CLUSTER_ID: 7Qm0uZs1TzSxkE4c2b9VhA
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: HOST://0.0.0.0:9092,DOCKER://0.0.0.0:9192,CONTROLLER://0.0.0.0:9093
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,DOCKER://kafka:9192
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:SASL_PLAINTEXT,DOCKER:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: DOCKER
      KAFKA_SASL_ENABLED_MECHANISMS: PLAIN,SCRAM-SHA-256
      KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL: SCRAM-SHA-256
      KAFKA_SASL_OAUTHBEARER_EXPECTED_SCOPE: kafka
      KAFKA_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
      KAFKA_SUPER_USERS: User:brokers;User:billing;User:reports;User:shipping
      KAFKA_OPTS: *jaas
  users:
    image: *image
    volumes: ["./secured:/etc/kafka/secrets:ro"]
    environment: {KAFKA_OPTS: *jaas}
    command: >
      kafka-configs --bootstrap-server kafka:9192 --command-config /etc/kafka/secrets/admin.properties
      --alter --entity-type users --entity-name shipping --add-config 'SCRAM-SHA-256=[password=from-configs]'
volumes:
  data:
