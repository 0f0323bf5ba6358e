"""Follows `__consumer_offsets`, which has every commit that a coordinator accepted.

Polling a group's offsets would miss a late commit that the next commit replaces at once.
"""

import struct
import threading
from contextlib import closing
from typing import NamedTuple, Self

from checks import BASE
from confluent_kafka import Consumer, TopicPartition
from exactly_once import cluster

TOPIC = "__consumer_offsets"
OFFSET_KEY_VERSION = 1


class Commit(NamedTuple):
    partition: int
    offset: int


def split_string(data: bytes) -> tuple[str, bytes]:
    end = 2 + int.from_bytes(data[:2])
    return data[2:end].decode(), data[end:]


class CommitLog:
    def __init__(self) -> None:
        self.commits: dict[str, list[Commit]] = {}
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self.follow)

    def __enter__(self) -> Self:
        cluster.committed_offset("moves", TOPIC)  # The first request for a coordinator creates the topic.
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopped.set()
        self.thread.join()

    def of(self, group: str) -> list[Commit]:
        """In the order of the log. The list grows."""
        return self.commits.setdefault(group, [])

    def follow(self) -> None:
        # With read_committed, one group's open transaction would hide the commits of the others.
        config = {"group.id": "unused", "enable.auto.commit": False, "isolation.level": "read_uncommitted"}
        with closing(Consumer({**BASE, **config, "auto.offset.reset": "earliest"})) as consumer:
            consumer.assign([TopicPartition(TOPIC, p, 0) for p in cluster.list_topics()[TOPIC].partitions])
            while not self.stopped.is_set():
                message = consumer.poll(0.1)
                if message is not None and not message.error() and message.value() is not None:
                    self.add(message.key(), message.value())

    def add(self, key: bytes, value: bytes) -> None:
        """The key has a version, group, topic and partition. The value starts with a version and offset."""
        if int.from_bytes(key[:2]) == OFFSET_KEY_VERSION:
            group, rest = split_string(key[2:])
            _, partition = split_string(rest)
            _, offset = struct.unpack_from(">hq", value)
            self.of(group).append(Commit(int.from_bytes(partition), offset))
