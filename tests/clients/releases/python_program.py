"""The program of the Python libraries; see __main__.py. Usage: python_program.py LIBRARY NAME MODE

Only LIBRARY is installed, so each function imports its own.
"""

import asyncio
import os
import sys
from contextlib import closing

BOOTSTRAP = os.environ["BOOTSTRAP"]
CONSUMER = {"bootstrap_servers": BOOTSTRAP, "auto_offset_reset": "earliest", "enable_auto_commit": False}


def with_confluent(name: str) -> None:
    from confluent_kafka import Consumer, KafkaException, Producer
    from confluent_kafka.admin import AdminClient, NewTopic

    def write(producer: Producer, value: str) -> None:
        producer.produce(name, value)
        producer.flush()

    config = {"bootstrap.servers": BOOTSTRAP}
    admin = AdminClient(config)
    admin.create_topics([NewTopic(name, 1, 3)], operation_timeout=30)[name].result()
    write(Producer(config), "first")
    producer = Producer({**config, "transactional.id": name})
    producer.init_transactions()
    for value, end in (("aborted", producer.abort_transaction), ("last", producer.commit_transaction)):
        producer.begin_transaction()
        write(producer, value)
        end()

    config = {key.replace("_", "."): value for key, value in CONSUMER.items()}
    with closing(Consumer({**config, "group.id": name})) as consumer:
        consumer.subscribe([name])
        while True:
            message = consumer.poll()
            if message.error():
                raise KafkaException(message.error())
            print(message.value().decode())
            if message.value() == b"last":
                consumer.commit(message, asynchronous=False)
                return


def with_kafka_python(name: str, transactions: bool) -> None:
    from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer
    from kafka.admin import NewTopic

    with closing(KafkaAdminClient(bootstrap_servers=BOOTSTRAP)) as admin:
        admin.create_topics([NewTopic(name, 1, 3)])
    with closing(KafkaProducer(bootstrap_servers=BOOTSTRAP, acks="all", retries=10)) as producer:
        for value in [b"first"] if transactions else [b"first", b"last"]:
            producer.send(name, value).get()
    if transactions:
        with closing(KafkaProducer(bootstrap_servers=BOOTSTRAP, transactional_id=name)) as producer:
            producer.init_transactions()
            for value, end in ((b"aborted", producer.abort_transaction), (b"last", producer.commit_transaction)):
                producer.begin_transaction()
                producer.send(name, value).get()
                end()

    isolation = {"isolation_level": "read_committed"} if transactions else {}
    with closing(KafkaConsumer(name, group_id=name, **CONSUMER, **isolation)) as consumer:
        for record in consumer:
            print(record.value.decode())
            if record.value == b"last":
                consumer.commit()
                return


async def with_aiokafka(name: str) -> None:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
    from aiokafka.admin import AIOKafkaAdminClient, NewTopic

    admin = AIOKafkaAdminClient(bootstrap_servers=BOOTSTRAP)
    await admin.start()
    response = await admin.create_topics([NewTopic(name, 1, 3)])
    await admin.close()
    if any(error_code for _, error_code, *_ in response.topic_errors):
        raise RuntimeError(response)
    async with AIOKafkaProducer(bootstrap_servers=BOOTSTRAP, acks="all") as producer:
        await producer.send_and_wait(name, b"first")
    async with AIOKafkaProducer(bootstrap_servers=BOOTSTRAP, transactional_id=name) as producer:
        for value, end in ((b"aborted", producer.abort_transaction), (b"last", producer.commit_transaction)):
            await producer.begin_transaction()
            await producer.send_and_wait(name, value)
            await end()

    async with AIOKafkaConsumer(name, group_id=name, isolation_level="read_committed", **CONSUMER) as consumer:
        async for record in consumer:
            print(record.value.decode())
            if record.value == b"last":
                await consumer.commit({TopicPartition(name, 0): record.offset + 1})
                return


def main(library: str, name: str, mode: str) -> None:
    if library == "confluent-kafka":
        with_confluent(name)
    elif library == "kafka-python":
        with_kafka_python(name, transactions=mode == "transactions")
    else:
        asyncio.run(with_aiokafka(name))


main(*sys.argv[1:])
