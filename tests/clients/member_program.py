"""The `member` program of the Python libraries; see moves/group.py.

Usage: member_program.py LIBRARY member NAME
"""

import asyncio
import os
import sys
import time

import aiokafka
import confluent_kafka
import kafka
from checks import BASE, BOOTSTRAP
from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor
from kafka.coordinator.assignors.range import RangePartitionAssignor

LIBRARY, _, NAME = sys.argv[1:]
MEMBER, PROTOCOL, COMMITS = (os.environ[name] for name in ("MEMBER", "PROTOCOL", "COMMITS"))
RETRY_SECONDS = 0.1
OUTPUT = f"{NAME}-out"
PRODUCER = {"bootstrap_servers": BOOTSTRAP, "transactional_id": f"{NAME}-{MEMBER}"}
CONSUMER = {
    "group_id": NAME,
    "client_id": MEMBER,
    "auto_offset_reset": "earliest",
    "enable_auto_commit": COMMITS == "auto",
    "auto_commit_interval_ms": 500,
}
if PROTOCOL != "consumer":
    CONSUMER |= {"session_timeout_ms": 30_000, "heartbeat_interval_ms": 500}
if os.environ["STATIC"]:
    CONSUMER["group_instance_id"] = MEMBER


def show(*words: object) -> None:
    # In one piece, because the other member writes to the same file.
    print(" ".join(map(str, [MEMBER, *words])) + "\n", end="", flush=True)


def confluent_member() -> None:
    config = {name.replace("_", "."): value for name, value in CONSUMER.items()}
    config |= {"enable.auto.offset.store": False, "fetch.wait.max.ms": 100}
    config |= {
        "eager": {"partition.assignment.strategy": "range"},
        "cooperative": {"partition.assignment.strategy": "cooperative-sticky"},
        "consumer": {"group.protocol": "consumer"},
    }[PROTOCOL]
    if COMMITS == "transaction":
        producer = confluent_kafka.Producer({**BASE, "transactional.id": PRODUCER["transactional_id"]})
        producer.init_transactions()
    consumer = confluent_kafka.Consumer({**BASE, **config})
    consumer.subscribe([NAME])
    while True:
        message = consumer.poll()
        if message.error():
            show("error", message.error())
            continue
        show(message.partition(), message.offset())
        if message.value() == b"poison":
            consumer.seek(confluent_kafka.TopicPartition(NAME, message.partition(), message.offset()))
            time.sleep(RETRY_SECONDS)
            continue
        if message.value() == b"slow":
            sys.stdin.read()
        offsets = [confluent_kafka.TopicPartition(NAME, message.partition(), message.offset() + 1)]
        try:
            if COMMITS == "auto":
                consumer.store_offsets(offsets=offsets)
            elif COMMITS == "sync":
                consumer.commit(offsets=offsets, asynchronous=False)
            else:
                producer.begin_transaction()
                producer.produce(OUTPUT, message.value())
                producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
                producer.commit_transaction()
        except confluent_kafka.KafkaException as error:
            show("error", error)
            if COMMITS == "transaction":
                producer.abort_transaction()


def kafka_python_member() -> None:
    if COMMITS == "transaction":
        producer = kafka.KafkaProducer(**PRODUCER)
        producer.init_transactions()
    assignor = CooperativeStickyAssignor if PROTOCOL == "cooperative" else RangePartitionAssignor
    config = {**CONSUMER, "partition_assignment_strategy": [assignor], "fetch_max_wait_ms": 100, "max_poll_records": 1}
    consumer = kafka.KafkaConsumer(NAME, bootstrap_servers=BOOTSTRAP, **config)
    while True:
        for partition, [record] in consumer.poll(100).items():
            show(record.partition, record.offset)
            if record.value == b"poison":
                consumer.seek(partition, record.offset)
                time.sleep(RETRY_SECONDS)
                continue
            if record.value == b"slow":
                sys.stdin.read()
            offsets = {partition: kafka.OffsetAndMetadata(record.offset + 1, "", -1)}
            try:
                if COMMITS == "sync":
                    consumer.commit(offsets)
                elif COMMITS == "transaction":
                    producer.begin_transaction()
                    producer.send(OUTPUT, record.value)
                    producer.send_offsets_to_transaction(offsets, consumer.group_metadata())
                    producer.commit_transaction()
            except kafka.errors.KafkaError as error:
                show("error", repr(error))
                if COMMITS == "transaction":
                    producer.abort_transaction()


async def aiokafka_member() -> None:
    if COMMITS == "transaction":
        producer = aiokafka.AIOKafkaProducer(**PRODUCER)
        await producer.start()
    consumer = aiokafka.AIOKafkaConsumer(NAME, bootstrap_servers=BOOTSTRAP, fetch_max_wait_ms=100, **CONSUMER)
    await consumer.start()
    async for record in consumer:
        show(record.partition, record.offset)
        partition = aiokafka.TopicPartition(NAME, record.partition)
        if record.value == b"poison":
            consumer.seek(partition, record.offset)
            await asyncio.sleep(RETRY_SECONDS)
            continue
        if record.value == b"slow":
            await asyncio.to_thread(sys.stdin.read)
        offsets = {partition: record.offset + 1}
        try:
            if COMMITS == "sync":
                await consumer.commit(offsets)
            elif COMMITS == "transaction":
                async with producer.transaction():
                    await producer.send_and_wait(OUTPUT, record.value)
                    await producer.send_offsets_to_transaction(offsets, NAME)
        except aiokafka.errors.KafkaError as error:
            show("error", repr(error))


PROGRAMS = {
    "confluent": confluent_member,
    "kafka-python": kafka_python_member,
    "aiokafka": lambda: asyncio.run(aiokafka_member()),
}
PROGRAMS[LIBRARY]()
