"""The `read` and `copy` programs of the Python libraries; see exactly_once/program.py.

Usage: programs.py LIBRARY read TOPIC | LIBRARY copy NAME | confluent share CLIENT_ID
"""

import asyncio
import os
import sys
from contextlib import closing

import aiokafka
import confluent_kafka
import kafka
import share_program
from checks import BASE, BOOTSTRAP

PARTITIONS = 3
# The settings of every consumer, as keyword arguments.
CONSUMER = {
    "bootstrap_servers": BOOTSTRAP,
    "isolation_level": "read_committed",
    "auto_offset_reset": "earliest",
    "enable_auto_commit": False,
    "session_timeout_ms": 6000,
    "heartbeat_interval_ms": 500,
}


def show(partition: int, offset: int, key: bytes, value: bytes | None) -> None:
    print(partition, offset, key.decode(), "NULL" if value is None else value.decode(), flush=True)


def should_commit(key: bytes) -> bool:
    print("open", key.decode(), flush=True)
    return input() == "commit"


def confluent_consumer(group: str, topic: str) -> confluent_kafka.Consumer:
    config = {name.replace("_", "."): value for name, value in CONSUMER.items()}
    config["client.rack"] = os.environ.get("CLIENT_RACK", "")
    consumer = confluent_kafka.Consumer({**BASE, **config, "group.id": group})
    consumer.subscribe([topic])
    return consumer


def confluent_poll(consumer: confluent_kafka.Consumer) -> confluent_kafka.Message:
    message = consumer.poll()
    if message.error():
        raise confluent_kafka.KafkaException(message.error())
    return message


def confluent_read(topic: str) -> None:
    consumer = confluent_consumer(f"confluent-read-{os.getpid()}", topic)
    while True:
        message = confluent_poll(consumer)
        show(message.partition(), message.offset(), message.key(), message.value())


def confluent_copy(name: str) -> None:
    producer = confluent_kafka.Producer({**BASE, "transactional.id": name})
    with closing(confluent_consumer(name, f"{name}-in")) as consumer:
        producer.init_transactions()
        message = confluent_poll(consumer)
        while True:
            producer.begin_transaction()
            for partition in range(PARTITIONS):
                producer.produce(f"{name}-out", message.value().upper(), message.key(), partition)
            position = confluent_kafka.TopicPartition(message.topic(), message.partition(), message.offset() + 1)
            producer.send_offsets_to_transaction([position], consumer.consumer_group_metadata())
            producer.flush()
            if should_commit(message.key()):
                producer.commit_transaction()
                message = confluent_poll(consumer)
            else:
                producer.abort_transaction()


def kafka_python_read(topic: str) -> None:
    for record in kafka.KafkaConsumer(topic, **CONSUMER):
        show(record.partition, record.offset, record.key, record.value)


def kafka_python_copy(name: str) -> None:
    producer = kafka.KafkaProducer(bootstrap_servers=BOOTSTRAP, transactional_id=name)
    producer.init_transactions()
    with closing(kafka.KafkaConsumer(f"{name}-in", group_id=name, **CONSUMER)) as consumer:
        record = next(consumer)
        while True:
            producer.begin_transaction()
            for partition in range(PARTITIONS):
                producer.send(f"{name}-out", record.value.upper(), record.key, partition=partition)
            position = kafka.OffsetAndMetadata(record.offset + 1, "", -1)
            offsets = {kafka.TopicPartition(record.topic, record.partition): position}
            producer.send_offsets_to_transaction(offsets, consumer.group_metadata())
            producer.flush()
            if should_commit(record.key):
                producer.commit_transaction()
                record = next(consumer)
            else:
                producer.abort_transaction()


async def aiokafka_read(topic: str) -> None:
    async with aiokafka.AIOKafkaConsumer(topic, **CONSUMER) as consumer:
        async for record in consumer:
            show(record.partition, record.offset, record.key, record.value)


async def aiokafka_copy(name: str) -> None:
    async with (
        aiokafka.AIOKafkaProducer(bootstrap_servers=BOOTSTRAP, transactional_id=name) as producer,
        aiokafka.AIOKafkaConsumer(f"{name}-in", group_id=name, **CONSUMER) as consumer,
    ):
        record = await consumer.getone()
        while True:
            await producer.begin_transaction()
            for partition in range(PARTITIONS):
                await producer.send_and_wait(f"{name}-out", record.value.upper(), record.key, partition)
            offsets = {aiokafka.TopicPartition(record.topic, record.partition): record.offset + 1}
            await producer.send_offsets_to_transaction(offsets, name)
            if await asyncio.to_thread(should_commit, record.key):
                await producer.commit_transaction()
                record = await consumer.getone()
            else:
                await producer.abort_transaction()


PROGRAMS = {
    ("confluent", "read"): confluent_read,
    ("confluent", "copy"): confluent_copy,
    ("confluent", "share"): share_program.serve,
    ("kafka-python", "read"): kafka_python_read,
    ("kafka-python", "copy"): kafka_python_copy,
    ("aiokafka", "read"): lambda topic: asyncio.run(aiokafka_read(topic)),
    ("aiokafka", "copy"): lambda name: asyncio.run(aiokafka_copy(name)),
}

if __name__ == "__main__":
    try:
        PROGRAMS[sys.argv[1], sys.argv[2]](sys.argv[3])
    except Exception as error:
        print("error", repr(error), flush=True)
        raise
