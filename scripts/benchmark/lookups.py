"""The suite `lookups`: the CPU of requests that name every partition of a large topic."""

import time
from collections.abc import Iterator

import processes
from exactly_once import Figure, create, run
from loads import Loads

PARTITIONS, BATCHES = 10_000, 4
BY_TIME = f"CPU of ListOffsets by time for {PARTITIONS:,} partitions"
METADATA = f"CPU of Metadata for {PARTITIONS:,} partitions"


def suite(load: Loads, warm_up: int, seconds: int) -> Iterator[Figure]:
    """The topic has one replica, because followers take no part in these requests."""
    # Kafka's controller refuses an operation of more than 10,000 records.
    topic, pids = create(load, PARTITIONS // 2, replicas=1), load.cluster.pids()
    load.command("topic", "grow", topic, "--partitions", PARTITIONS)
    run(load, "await-leaders", topic=topic, duration="10m")
    half = {"topic": topic, "partitions": PARTITIONS, "records": PARTITIONS * BATCHES // 2, "rate": 0}
    run(load, "keyed", **half, duration="10m")
    middle = round(1000 * time.time())
    run(load, "keyed", **half, duration="10m")
    load.cluster.until_disks_rest()
    for figure, name in (BY_TIME, "offsets-by-time"), (METADATA, "metadata"):
        flags = {"topic": topic, "partitions": PARTITIONS, "timestamp": middle, "records": BATCHES // 2}
        run(load, name, **flags, duration=f"{warm_up}s")
        before = processes.cpu_seconds_without_jit(pids)
        lookups = run(load, name, **flags, duration=f"{seconds}s")["lookups"]
        yield figure, 1000 * (processes.cpu_seconds_without_jit(pids) - before) / lookups, "ms"
