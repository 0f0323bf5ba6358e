"""Reproduces KAFKA-17754 on any cluster of three brokers on this host, including Apache Kafka.

    delayed_commit.py BOOTSTRAP ID=PID... [--control]

A second connection stands for one that the producer has abandoned. It delivers a copy of a commit
during the next transaction. Before that, the coordinator's broker is paused, so that the
coordinator moves away and back; --control omits the move.
The exit code is 0 if the next transaction is committed, and 3 if not.
"""

import argparse
import json
import os
import signal
import socket
import struct
import sys
import time
from contextlib import suppress

from confluent_kafka import Consumer, ElectionType, KafkaException, Producer, TopicPartition
from defects import TIMEOUT, Cluster, wait_until

FIND_COORDINATOR, API_VERSIONS, END_TXN = 10, 18, 26
# A name and a version (KIP-511), between the tagged fields of the header and those of the body.
SOFTWARE = b"\x00\x0blibrdkafka\x022\x00"
TRANSACTION_KEY = b"\x01"


def exchange(connection: socket.socket, api: int, version: int, rest: bytes) -> bytes:
    body = struct.pack(">hhih", api, version, 0, 0) + rest
    connection.sendall(struct.pack(">i", len(body)) + body)
    with connection.makefile("rb") as response:
        return response.read(int.from_bytes(response.read(4), "big"))


def request(connection: socket.socket, api: int, transactional_id: str, rest: bytes) -> bytes:
    """Sends version 1. Returns the response from its error code on; empty if the broker closes."""
    return exchange(connection, api, 1, struct.pack(">h", len(transactional_id)) + transactional_id.encode() + rest)[8:]


def is_reproduced(cluster: Cluster) -> bool:
    topic = cluster.create_topic(list(cluster.pids))
    brokers = cluster.admin.list_topics(timeout=TIMEOUT).brokers

    def connect(broker: int) -> socket.socket:
        return socket.create_connection((brokers[broker].host, brokers[broker].port), TIMEOUT)

    def coordinator(asked: int) -> int:
        with connect(asked) as connection:
            response = request(connection, FIND_COORDINATOR, topic, TRANSACTION_KEY)
        _, message_length = struct.unpack_from(">hh", response)
        return int(struct.unpack_from(">i", response, 4 + max(message_length, 0))[0])

    wait_until(lambda: coordinator(min(brokers)) >= 0)
    home = coordinator(min(brokers))
    partition, other = next((p, broker) for p, broker in enumerate(cluster.pids) if broker != home)
    abandoned = connect(home)
    exchange(abandoned, API_VERSIONS, 3, SOFTWARE)

    ids = {"producer_id": -1}
    config = {"transactional.id": topic, "transaction.timeout.ms": 5 * TIMEOUT * 1000, "statistics.interval.ms": 100}
    producer = Producer({**cluster.config, **config, "stats_cb": lambda text: ids.update(json.loads(text)["eos"])})
    producer.init_transactions(TIMEOUT)
    producer.begin_transaction()
    producer.produce(topic, "committed", partition=partition)
    producer.commit_transaction(TIMEOUT)
    producer.begin_transaction()
    producer.produce(topic, "aborted", partition=partition)
    wait_until(lambda: producer.poll(0.2) and not producer.flush(1) and ids["producer_id"] >= 0)

    def has_returned() -> bool:
        cluster.admin.elect_leaders(ElectionType.PREFERRED).result(TIMEOUT)
        return coordinator(other) == home

    if not cluster.is_control:
        os.kill(cluster.pids[home], signal.SIGSTOP)
        try:
            wait_until(lambda: coordinator(other) not in (home, -1))
        finally:
            os.kill(cluster.pids[home], signal.SIGCONT)
        wait_until(has_returned)
        time.sleep(5)  # The coordinator loads its state.
    response = request(abandoned, END_TXN, topic, struct.pack(">qh?", ids["producer_id"], ids["producer_epoch"], True))
    print(f"the delayed commit has error code {int.from_bytes(response, 'big')}" if response else "the broker closed")
    with suppress(KafkaException):
        producer.abort_transaction(TIMEOUT)

    consumer = Consumer({**cluster.config, "group.id": topic, "isolation.level": "read_committed"})
    consumer.assign([TopicPartition(topic, partition, 0)])
    values = [message.value() for message in consumer.consume(3, 10)]
    print(f"a read_committed consumer gets {values}")
    if b"committed" not in values:
        raise TimeoutError("the consumer did not read the first transaction")
    return b"aborted" in values


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bootstrap")
    parser.add_argument("brokers", nargs=3, metavar="ID=PID")
    parser.add_argument("--control", action="store_true")
    sys.exit(0 if is_reproduced(Cluster(parser.parse_args())) else 3)
