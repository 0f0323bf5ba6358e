"""Prepares and inspects the cluster, independently of the library under test."""

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

from checks import BOOTSTRAP, Failure, command, expect, wait_for
from confluent import BASE, admin
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import NewTopic, TopicMetadata
from effects import Cluster
from kafka.protocol.metadata import FindCoordinatorRequest

from .program import PATIENCE, Row

Records = list[tuple[str, str | None]]
# FindCoordinator's key types.
GROUP, TRANSACTION = 0, 1
# kafka-python's names for the login settings of librdkafka.
LOGIN_NAMES = {
    "security.protocol": "security_protocol",
    "ssl.ca.location": "ssl_cafile",
    "sasl.mechanism": "sasl_mechanism",
    "sasl.username": "sasl_plain_username",
    "sasl.password": "sasl_plain_password",
}


def list_topics() -> dict[str, TopicMetadata]:
    """Retries, because librdkafka does not move a request away from a broker that was killed."""
    for _ in range(PATIENCE // 2):
        with suppress(KafkaException):
            return admin.list_topics(timeout=2).topics
    raise Failure(f"no metadata within {PATIENCE} s")


def create(topic: str, partitions: int, **more: object) -> None:
    admin.create_topics([NewTopic(topic, partitions, **more)])[topic].result(PATIENCE)
    wait_for(PATIENCE, f"{topic} exists", lambda: topic in list_topics())


def transactional_producer(transactional_id: str, config: dict[str, object] | None = None) -> Producer:
    """Also fences every earlier producer with this id."""
    producer = Producer({**BASE, "transactional.id": transactional_id, **(config or {})})
    producer.init_transactions(PATIENCE)
    return producer


def write(producer: Producer, topic: str, records: Records, **more: object) -> list[Row]:
    """Writes keys and values to partition 0, and returns them with their offsets."""
    reports = []
    producer.list_topics(topic, PATIENCE)  # Otherwise librdkafka may take a second to look it up.
    for key, value in records:
        producer.produce(topic, value, key, partition=0, on_delivery=lambda *report: reports.append(report), **more)
    expect(producer.flush(PATIENCE) == 0, f"writing to {topic}: no acknowledgement")
    for error, _ in reports:
        expect(error is None, f"writing to {topic}: {error}")
    return [Row(0, sent.offset(), key, value or "NULL") for (_, sent), (key, value) in zip(reports, records)]


def read(topic: str, partitions: int = 1, isolation: str = "read_committed") -> list[Row]:
    """All records that are visible now, by partition and offset."""
    config = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10}
    rows, ended, deadline = [], set(), time.monotonic() + PATIENCE
    with closing(Consumer({**BASE, **config, "isolation.level": isolation})) as consumer:
        consumer.assign([TopicPartition(topic, p, 0) for p in range(partitions)])
        consumer.list_topics(topic, PATIENCE)
        while len(ended) < partitions:
            message = consumer.poll(max(0, deadline - time.monotonic()))
            expect(message is not None, f"reading {topic} stalls after {len(rows)} records")
            if message.error():
                expect(message.error().code() == KafkaError._PARTITION_EOF, f"reading {topic}: {message.error()}")
                ended.add(message.partition())
            else:
                key, value = ((data or b"NULL").decode() for data in (message.key(), message.value()))
                rows.append(Row(message.partition(), message.offset(), key, value))
    return sorted(rows)


def committed_offset(group: str, topic: str) -> int:
    """Of partition 0; negative if there is none. Does not wait for pending offsets."""
    # librdkafka's admin client can crash if the coordinator has just moved.
    config = {"group.id": group, "enable.auto.commit": False, "isolation.level": "read_uncommitted"}
    with closing(Consumer({**BASE, **config})) as consumer:
        [committed] = consumer.committed([TopicPartition(topic, 0)], PATIENCE)
    expect(committed.error is None, f"the offset of {group}: {committed.error}")
    return committed.offset


@contextmanager
def raw_client(bootstrap: str = BOOTSTRAP) -> Iterator[Cluster]:
    cluster = Cluster(bootstrap, **{LOGIN_NAMES[name]: BASE[name] for name in LOGIN_NAMES.keys() & BASE})
    with closing(cluster.admin), closing(cluster.producer):
        yield cluster


def coordinator(key: str, key_type: int = TRANSACTION) -> int:
    with raw_client() as cluster:
        response = cluster.ask(FindCoordinatorRequest(key=key, key_type=key_type, max_version=3))
    expect(response.error_code == 0, f"FindCoordinator: error {response.error_code}")
    return response.node_id


def await_recovery() -> None:
    """Waits until the internal topics are fully replicated, so that a broker may be killed."""

    def is_recovered() -> bool:
        topics = list_topics()
        partitions = [p for name in topics if name.startswith("__") for p in topics[name].partitions.values()]
        return all(len(p.isrs) == len(p.replicas) for p in partitions)

    try:
        wait_for(PATIENCE, "internal topics in sync", is_recovered)
    except Failure as failure:
        # Stalls are not logged, so this is the only record of the cause.
        line = [os.environ["ROOKERY"], "health", "--cluster", "--bootstrap", BOOTSTRAP]
        with suppress(OSError):
            health = subprocess.run(line, check=False, capture_output=True, text=True)
            raise Failure(f"{failure}; health: {' '.join((health.stdout + health.stderr).split())}") from failure
        raise


def kill_node(node: int) -> None:
    command(os.environ["KILL_NODE"], node)


def start_node(node: int) -> None:
    command(os.environ["START_NODE"], node)


def leads_any(node: int) -> bool:
    topics = list_topics().values()
    return any(p.leader == node for topic in topics for p in topic.partitions.values())


def leads_its_partitions(node: int) -> bool:
    """Whether the node leads every partition of which it is the preferred replica."""
    topics = list_topics().values()
    return all(p.leader == node for topic in topics for p in topic.partitions.values() if p.replicas[:1] == [node])
