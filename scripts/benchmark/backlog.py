"""The suite for large queues: millions of delayed records, and the cost of a delivery as state grows."""

import json
import time
from collections.abc import Iterator
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from clusters import NODES, LoadError, Rookery
from exactly_once import Figure, run
from loads import Loads
from processes import cpu_seconds, resident_mb

DELIVERIES = 500
KEYS = 20
PATIENCE = 180  # seconds


def address(node: int) -> str:
    return f"http://127.0.0.1:{Rookery.http_port + node - 1}"


class Queue:
    """A queue with the default settings, and a worker that uses HTTP."""

    def __init__(self, load: Loads, *flags: str) -> None:
        self.load = load
        self.name = load.topic()
        self.node = 1
        load.command("queue", "create", self.name, "--http", address(1), *flags)
        with urlopen(f"{address(1)}/v3/clusters") as response:
            self.cluster_id = json.load(response)["data"][0]["cluster_id"]

    def call(self, path: str, body: object = None) -> Any:
        url = f"{address(self.node)}/v3/clusters/{self.cluster_id}/share-groups/{self.name}/{path}"
        data = None if body is None else json.dumps(body).encode()
        with urlopen(Request(url, data, {"content-type": "application/json"}), timeout=60) as response:
            return json.load(response)

    def fill(self, **flags: object) -> None:
        run(self.load, "queue-fill", topic=self.name, **flags)

    def work(self, count: int, per_receive: int = 1) -> float:
        """Accepts that many records, and returns the seconds."""
        start = time.monotonic()
        while count > 0:
            if time.monotonic() > start + PATIENCE:
                raise LoadError(f"{self.name} has not delivered {count} due records")
            try:
                if records := self.call("receive", {"topics": [self.name], "max_records": per_receive})["records"]:
                    self.call("acknowledge", {"acknowledgements": [{"receipt": r["receipt"], "action": "accept"} for r in records]})
                    count -= len(records)
            except HTTPError as error:
                if error.code not in (409, 503):  # a new leader, or one that is still loading
                    raise
        return time.monotonic() - start

    def cost(self, count: int, per_receive: int = 1) -> float:
        """The CPU milliseconds of all nodes for each record."""
        pids = self.load.cluster.pids()
        before = cpu_seconds(*pids)
        self.work(count, per_receive)
        return 1000 * (cpu_seconds(*pids) - before) / count


def batch_sizes(load: Loads) -> Iterator[Figure]:
    for batch in 1000, 10_000:
        queue = Queue(load, "--ordering", "key")
        queue.fill(records=100_000, keys=KEYS, in_flight=batch)
        queue.work(5 * KEYS, KEYS)
        yield f"CPU per key-ordered delivery, batches of {batch:,}", queue.cost(200 * KEYS, KEYS), "ms"


def partition_counts(load: Loads) -> Iterator[Figure]:
    for partitions in 3, 30, 300:
        queue = Queue(load, "--partitions", str(partitions))
        # One key leaves all other partitions empty.
        load.command("queue", "send", queue.name, "--http", address(1), "--key", "k", *["job"] * (DELIVERIES + 50))
        queue.work(50)
        yield f"CPU per HTTP delivery from one of {partitions} partitions", queue.cost(DELIVERIES), "ms"
        load.delete_topic(queue.name)


def suite(load: Loads, delayed: int) -> Iterator[Figure]:
    yield from partition_counts(load)
    yield from batch_sizes(load)
    heavy = Queue(load)
    light = Queue(load)
    light.fill(records=3000, in_flight=3000)
    for before, total in (0, delayed // 10), (delayed // 10, delayed):
        heavy.fill(waiting=total - before, records=DELIVERIES + 1, in_flight=DELIVERIES)
        yield f"first delivery behind {total - before:,} unread delayed records", heavy.work(1), "s"
        yield f"CPU per delivery behind {total:,} delayed records", heavy.cost(DELIVERIES), "ms"
    yield f"memory of the largest node with {delayed:,} delayed records", resident_mb(load.cluster.pids()), "MB"
    light.work(1)
    heavy.fill(records=10 * NODES)
    gaps = []
    # Killing each node in turn includes the partition's leader and the group's coordinator.
    for node in range(1, NODES + 1):
        heavy.node = light.node = node % NODES + 1
        load.cluster.run("signal", node, "KILL")
        gaps.append(heavy.work(1) + light.work(1))
        if (held := heavy.call("partitions")["data"][0]["counts"]["delayed"]) != delayed:
            raise LoadError(f"{held} of {delayed} records are delayed after a failover")
        load.cluster.run("up", node)
        time.sleep(5)  # for the node to rejoin its ISRs
    yield f"both queues deliver after kill -9, with {delayed:,} delayed records, slowest", max(gaps), "s"
