"""Many partitions on three nodes: created, loaded, idle, failed over, restarted and read back."""

import json
import time
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

import growth
from clusters import NODES, LoadError, Rookery
from loads import Loads
from processes import cpu_seconds, resident_mb

TOPIC_PARTITIONS = 10_000  # the most that one request creates
SETTLE_SECONDS = 8  # a checkpoint makes the partitions idle
BACKGROUND_SECONDS = 25  # storage indexes and sorts the new records
POLL_SECONDS = 0.15  # each poll makes the node read all partitions

Figure = tuple[str, float, str]


def get(cluster: Rookery, node: int, resource: str) -> Any:
    url = f"http://127.0.0.1:{cluster.http_port + node - 1}/admin/v1/{resource}"
    with urllib.request.urlopen(url, timeout=growth.PATIENCE) as response:
        return json.load(response)


def until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + growth.PATIENCE
    while not holds():
        if time.monotonic() > deadline:
            raise LoadError(f"not within {growth.PATIENCE} s: {what}")
        time.sleep(POLL_SECONDS)


class Scale:
    def __init__(self, cluster: Rookery, load: Loads, partitions: int) -> None:
        self.cluster = cluster
        self.load = load
        self.topics = {load.topic(): min(left, TOPIC_PARTITIONS) for left in range(partitions, 0, -TOPIC_PARTITIONS)}
        self.records = dict.fromkeys(self.topics, 0)

    def write(self, topic: str) -> None:
        """One record of 1 KiB to each partition."""
        self.load.bench("produce", topic, "--records", self.topics[topic], "--batch-bytes", "1KiB")
        self.records[topic] += self.topics[topic]

    def fail_over(self, node: int, role: str) -> Iterator[Figure]:
        def view() -> Any:
            return get(self.cluster, node % NODES + 1, "cluster")

        def others_lead() -> bool:
            seen = view()
            leads = any(broker["leads"] for broker in seen["brokers"] if broker["node_id"] == node)
            return not leads and not seen["partitions"]["offline"]

        start = time.monotonic()
        self.cluster.run("signal", node, "KILL")
        until(f"others lead instead of node {node}", others_lead)
        yield f"{role} killed, to new leaders", time.monotonic() - start, "s"
        self.write(next(iter(self.topics)))
        yield f"{role} killed, to a write in all of one topic", time.monotonic() - start, "s"

        start = time.monotonic()
        self.cluster.run("up", node)
        yield f"{role} restarted, to ready", time.monotonic() - start, "s"
        until(f"node {node} is in sync", lambda: not view()["partitions"]["under_replicated"])
        yield f"{role} restarted, to in sync", time.monotonic() - start, "s"
        # The restarted node must serve its share of the final read.
        for topic in self.topics:
            self.load.command("topic", "elect", topic)

    def run(self) -> Iterator[Figure]:
        yield "create", sum(growth.create(self.load, topic, count) for topic, count in self.topics.items()), "s"
        start = time.monotonic()
        for topic in self.topics:
            self.write(topic)
        yield "write a record to each", time.monotonic() - start, "s"

        before = cpu_seconds(*self.cluster.pids())
        time.sleep(BACKGROUND_SECONDS)
        yield "CPU of a node after the writes", (cpu_seconds(*self.cluster.pids()) - before) / NODES, "s"
        idle = growth.idle(self.cluster.pids())
        yield "idle CPU, busiest node", max(idle), "% of a core"
        yield "idle CPU, quietest node", min(idle), "% of a core"
        yield "memory of a node", resident_mb(self.cluster.pids()), "MB"

        yield from self.fail_over(get(self.cluster, 1, "quorum")["leader"] % NODES + 1, "broker")
        time.sleep(SETTLE_SECONDS)
        yield from self.fail_over(get(self.cluster, 1, "quorum")["leader"], "controller")

        start = time.monotonic()
        for topic, written in self.records.items():
            read = self.load.bench("consume", topic, "--verify")["consumed"]["read"]
            if read != written:
                raise LoadError(f"{topic}: {written} records were acknowledged, and {read} were read")
        yield "read and verify all records", time.monotonic() - start, "s"


def suite(cluster: Rookery, load: Loads, partitions: int) -> Iterator[Figure]:
    for figure, value, unit in Scale(cluster, load, partitions).run():
        yield f"{partitions:,} partitions: {figure}", value, unit
