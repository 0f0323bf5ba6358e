"""Groups of the consumer protocol (KIP-848) with confluent-kafka. `confluent.py` calls it; it also runs alone.

In every check, each partition has one owner at a time and each record is read once.
"""

import threading
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from checks import BASE, check, expect, wait_for
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

CONSUMER = {"group.protocol": "consumer"}
PARTITIONS = 6


class Group:
    """What the members of one group own and have read."""

    def __init__(self, name: str) -> None:
        self.id = f"confluent-consumer-{name}"
        self.admin = AdminClient(BASE)
        self.producer = Producer({**BASE, "enable.idempotence": True})
        self.topics: list[str] = []
        self.subscription = self.topics
        self.members: list[Member] = []
        self.owners: dict[tuple[str, int], Member] = {}
        self.revoked: list[TopicPartition] = []
        self.committed: list[tuple[str, int, int]] = []
        self.faults: list[str] = []
        self.produced = 0

    def add_topic(self) -> None:
        topic = f"{self.id}-{len(self.topics)}"
        self.admin.create_topics([NewTopic(topic, PARTITIONS, 3)])[topic].result()
        self.topics.append(topic)
        # Once this is acknowledged, all brokers know the topic.
        self.produce()

    def produce(self) -> None:
        for partition in range(PARTITIONS):
            self.producer.produce(self.topics[-1], b"x", partition=partition)
        self.produced += PARTITIONS
        expect(self.producer.flush(30) == 0, "records were not acknowledged")

    def is_settled(self, group_type: str) -> bool:
        expect(not self.faults, self.faults)
        share = len(self.topics) * PARTITIONS // len(self.members)
        if Counter(list(self.owners.values())) != dict.fromkeys(self.members, share):
            return False
        described = self.admin.describe_consumer_groups([self.id])[self.id].result()
        return (described.type.name, described.state.name) == (group_type, "STABLE")

    def settle(self, group_type: str = "CONSUMER") -> None:
        """Wait for equal shares in a stable group, then pass a record through each partition of the newest topic."""
        wait_for(60, f"a stable {group_type} group of {len(self.members)}", lambda: self.is_settled(group_type))
        self.produce()
        wait_for(60, f"{self.produced} records", lambda: self.faults or len(set(self.committed)) == self.produced)
        expect(len(self.committed) == self.produced, f"read {len(self.committed)} of {self.produced}: {self.faults}")


class Member(threading.Thread):
    """A running consumer that commits each record."""

    def __init__(self, group: Group, config: dict[str, str]) -> None:
        super().__init__()
        self.group = group
        self.leaving = False
        reading = {"auto.offset.reset": "earliest", "enable.auto.commit": False, "fetch.wait.max.ms": 100}
        self.consumer = Consumer({**BASE, "group.id": group.id, **reading, **config})
        self.consumer.subscribe(group.subscription, on_assign=self.assigned, on_revoke=self.revoked, on_lost=self.lost)
        group.members.append(self)
        self.start()

    def run(self) -> None:
        try:
            while not self.leaving:
                if (message := self.consumer.poll(0.1)) is None:
                    continue
                if message.error():
                    raise KafkaException(message.error())
                self.consumer.commit(message, asynchronous=False)
                self.group.committed.append((message.topic(), message.partition(), message.offset()))
        except KafkaException as error:
            self.group.faults.append(str(error))
        self.consumer.close()

    def leave(self) -> None:
        self.leaving = True
        self.join()
        self.group.members.remove(self)

    def assigned(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        for partition in partitions:
            if self.group.owners.setdefault((partition.topic, partition.partition), self) is not self:
                self.group.faults.append(f"{partition} has two owners")

    def revoked(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self.group.revoked.extend(partitions)
        for partition in partitions:
            self.group.owners.pop((partition.topic, partition.partition), None)

    def lost(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self.group.faults.append(f"lost {partitions}")


def rebalance(group: Group) -> None:
    first = Member(group, CONSUMER)
    Member(group, CONSUMER)
    group.settle()
    group.revoked.clear()
    Member(group, CONSUMER)
    group.produce()
    group.settle()
    expect(len(group.revoked) == 2, f"a third member must move 2 partitions: {group.revoked}")
    first.leave()
    group.settle()


def regex(group: Group) -> None:
    group.subscription = [f"^{group.id}-[0-9]"]
    Member(group, {**CONSUMER, "group.remote.assignor": "range"})
    group.settle()
    group.add_topic()
    group.settle()


def static(group: Group) -> None:
    config = {**CONSUMER, "group.instance.id": "one"}
    first = Member(group, config)
    Member(group, CONSUMER)
    group.settle()
    group.revoked.clear()
    first.leave()
    described = group.admin.describe_consumer_groups([group.id])[group.id].result()
    expect(len(described.members) == 2, "the static member was removed when it closed")
    Member(group, config)
    group.settle()
    expect(len(group.revoked) == PARTITIONS // 2, f"only the static member may revoke: {group.revoked}")


def migration(group: Group) -> None:
    """Replace two classic members one at a time, then replace them back."""
    classic = {"partition.assignment.strategy": "cooperative-sticky", "heartbeat.interval.ms": "200"}
    for _ in range(2):
        Member(group, classic)
        group.settle("CLASSIC")
    for step, config in enumerate([CONSUMER, CONSUMER, classic, classic]):
        group.members[0].leave()
        Member(group, config)
        group.settle("CONSUMER" if step < 3 else "CLASSIC")


def run(scenario: Callable[[Group], None]) -> None:
    group = Group(scenario.__name__)
    try:
        group.add_topic()
        scenario(group)
        expect(not group.faults, group.faults)
    finally:
        while group.members:
            group.members[0].leave()


def check_consumer_groups() -> None:
    with ThreadPoolExecutor(4) as pool:
        pool.submit(lambda: check("consumer-rebalance", run, rebalance))
        pool.submit(lambda: check("consumer-regex", run, regex))
        pool.submit(lambda: check("consumer-static", run, static))
        pool.submit(lambda: check("consumer-migration", run, migration))


if __name__ == "__main__":
    check_consumer_groups()
