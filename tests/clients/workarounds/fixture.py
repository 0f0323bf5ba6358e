"""Three nodes that all scenarios share. Node 1 leads everything, and is behind a `Link`."""

import itertools
import os
import threading

from checks import expect, wait_for
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from effects import Own
from kafka.structs import TopicPartition

from .link import Link
from .members import PATIENCE, Config, JavaMember, Jvm, LibrdkafkaMember, Member

OFFSETS = "__consumer_offsets"
# Its partitions, so that a scenario can break one without disturbing the others.
HEALTHY, SHRINKING, MOVING = range(3)
REPLICAS = [[1, 3], [1, 2], [1, 3]]
SESSION_SECONDS = 15
SETTINGS = {
    "auto.create.topics.enable": "false",
    "auto.leader.rebalance.enable": "false",
    "balancer.mode": "off",
    "group.consumer.min.session.timeout.ms": SESSION_SECONDS * 1000,
    "group.consumer.session.timeout.ms": SESSION_SECONDS * 1000,
    "group.initial.rebalance.delay.ms": 0,
    "log.dirs.reserve.bytes": "8MiB",
    "offsets.topic.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "transaction.state.log.num.partitions": 1,
    "transaction.state.log.replication.factor": 1,
}
BROKER = {**SETTINGS, "process.roles": "broker"}


def group_in(partition: int, prefix: str) -> str:
    """A group id that Java's string hash maps to this partition."""
    for suffix in itertools.count():
        code = 0
        for character in f"{prefix}-{suffix}":
            code = (31 * code + ord(character) + 2**31) % 2**32 - 2**31
        if abs(code) % len(REPLICAS) == partition:
            return f"{prefix}-{suffix}"


class Nodes(Own):
    def __init__(self, jvm: Jvm) -> None:
        port = int(os.environ["KAFKA_PORT"]) + 30
        self.jvm = jvm
        self.link = Link(port + 4, port)
        self.address = f"127.0.0.1:{port + 4}"
        super().__init__(3, {**SETTINGS, "advertised.listeners": f"PLAINTEXT://{self.address}"}, [BROKER, BROKER])
        self.config = {"bootstrap.servers": self.address, "log_level": 0}
        self.client = AdminClient(self.config)
        self.writer = Producer(self.config)
        self.moving = threading.Lock()
        self.add_topic(OFFSETS, REPLICAS, {"min.insync.replicas": "2", "cleanup.policy": "compact"})

    def add_topic(self, name: str, replicas: list[list[int]], config: dict[str, str]) -> None:
        topic = NewTopic(name, len(replicas), replica_assignment=replicas, config=config)
        self.client.create_topics([topic])[name].result(PATIENCE)

    def replicas(self, topic: str, partition: int) -> tuple[list[int], list[int]]:
        """The assigned and the in-sync ones."""
        found = self.client.list_topics(topic, PATIENCE).topics[topic].partitions[partition]
        return found.replicas, sorted(found.isrs)

    def move(self, topic: str, partition: int, target: list[int]) -> None:
        with self.moving:
            self.admin.alter_partition_reassignments({TopicPartition(topic, partition): target})
        wait_for(PATIENCE, f"a move to {target}", lambda: self.replicas(topic, partition) == (target, sorted(target)))


class Scene:
    """The topics and members of one scenario."""

    def __init__(self, nodes: Nodes, name: str) -> None:
        self.nodes = nodes
        self.name = name
        self.members: list[Member] = []
        self.written = itertools.count()

    def topic(self, suffix: str = "kept", partitions: int = 1) -> str:
        self.nodes.add_topic(f"{self.name}-{suffix}", [[1]] * partitions, {})
        return f"{self.name}-{suffix}"

    def delete(self, topic: str) -> None:
        self.nodes.client.delete_topics([topic])[topic].result(PATIENCE)

    def start(
        self, library: str, protocol: str, topics: list[str], mode: str = "read", delay: float = 0, **more: object
    ) -> Member:
        """`delay` holds back each of its responses. `more` are configs, with `_` for dots."""
        name = f"{self.name}-{len(self.members)}-{library}-{protocol}"
        config: Config = {
            "bootstrap.servers": self.nodes.address,
            "client.id": name,
            "group.id": group_in(HEALTHY, self.name),
            "group.protocol": protocol,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": "false",
            "fetch.max.wait.ms" if library == "java" else "fetch.wait.max.ms": 2000,
        }
        if protocol == "classic":
            config |= {"session.timeout.ms": SESSION_SECONDS * 1000, "heartbeat.interval.ms": 1000}
        config |= {key.replace("_", "."): value for key, value in more.items()}
        self.nodes.link.delays[name] = delay
        arguments = (name, mode, topics, config)
        member = JavaMember(self.nodes.jvm, *arguments) if library == "java" else LibrdkafkaMember(*arguments)
        self.members.append(member)
        return member

    def requests(self, member: Member, api_key: int) -> int:
        return self.nodes.link.requests[member.name, api_key]

    def expect_reading(self, topic: str, *members: Member) -> None:
        """Each of them reads a new record of partition 0."""
        value = str(next(self.written))
        self.nodes.writer.produce(topic, value, partition=0)
        expect(self.nodes.writer.flush(PATIENCE) == 0, "a record was not acknowledged")
        for member in members:
            member.await_value(value)
