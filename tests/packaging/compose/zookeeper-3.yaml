# Three brokers of a file for ZooKeeper, with the one variable that the image's error asks for.
x-settings: &settings
  KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:9192,2@kafka-2:9192,3@kafka-3:9192
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT

services:
  kafka-1:
    image: localhost/rookery:0.5.0-kafka
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["data-1:/var/lib/kafka"]
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 1
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-1:29092,PLAINTEXT_HOST://localhost:9092
  kafka-2:
    image: localhost/rookery:0.5.0-kafka
    ports: ["127.0.0.1:9093:9093"]
    volumes: ["data-2:/var/lib/kafka"]
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 2
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-2:29092,PLAINTEXT_HOST://localhost:9093
  kafka-3:
    image: localhost/rookery:0.5.0-kafka
    ports: ["127.0.0.1:9094:9094"]
    volumes: ["data-3:/var/lib/kafka"]
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 3
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-3:29092,PLAINTEXT_HOST://localhost:9094
  topics:
    image: localhost/rookery:0.5.0-kafka
    command: >
      bash -c 'cub kafka-ready -b kafka-1:29092 3 120 && kafka-topics --bootstrap-server kafka-1:29092 --create
      --if-not-exists --topic orders --replication-factor 3'
volumes:
  data-1:
  data-2:
  data-3:
