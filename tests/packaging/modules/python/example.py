"""Starts the image under the Python module of Testcontainers, and produces and consumes a record."""

import sys

from confluent_kafka import Consumer, Producer
from testcontainers.community.kafka import KafkaContainer


def round_trip(bootstrap):
    producer = Producer({"bootstrap.servers": bootstrap})
    producer.produce("orders", b"one")
    assert producer.flush(60) == 0
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "billing", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    print("consumed", consumer.poll(60).value().decode(), flush=True)
    consumer.close()
    # The test stops the container meanwhile.
    sys.stdin.read()


def default():
    with KafkaContainer("localhost/rookery:0.5.0-kafka") as kafka:
        round_trip(kafka.get_bootstrap_server())


def kraft():
    with KafkaContainer("localhost/rookery-kafka:8.0.0").with_kraft() as kafka:
        round_trip(kafka.get_bootstrap_server())


def invalid():
    KafkaContainer("localhost/rookery:0.5.0-kafka").with_env("KAFKA_NUM_PARTITIONS", "many").start()


{"default": default, "kraft": kraft, "invalid": invalid}[sys.argv[1]]()
