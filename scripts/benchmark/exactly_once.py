"""The suites for transactions and KIP-848 groups. tests/clients/go/loads generates their load."""

import atexit
import functools
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator

from loads import REPLICAS, Loads
from processes import jit_meter

# Name, value and unit.
Figure = tuple[str, float, str]

PRODUCERS = {1: "transactions of 1 producer", 16: "transactions of 16 producers"}
TRANSFORM = "consume-transform-produce, end to end"
COMPILING = "transactions: share of JIT compilation in the CPU"
FAILOVER = "next commit after kill -9 of the transaction coordinator"
JOIN = "50 members own their share of 1,000 partitions"


def create(load: Loads, partitions: int, *more: str, replicas: int = REPLICAS) -> str:
    topic: str = load.topic()
    load.command("topic", "create", topic, *load.creating(partitions, replicas), *more)
    return topic


@functools.cache
def program() -> str:
    """Builds the loads into a temporary directory, which lasts as long as this process."""
    folder = tempfile.mkdtemp(prefix="rookery-loads.")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    path = os.path.join(folder, "loads")
    subprocess.run(["go", "build", "-o", path, "./loads"], cwd="tests/clients/go", check=True)
    return path


def load_command(load: Loads, name: str, **flags: object) -> list[str]:
    arguments = [f"-{flag.replace('_', '-')}={value}" for flag, value in (load.login | flags).items()]
    return [program(), f"-bootstrap={load.cluster.bootstrap}", *arguments, name]


def run(load: Loads, name: str, **flags: object) -> dict[str, float]:
    """Runs one load and returns its figures."""
    figures: dict[str, float] = json.loads(subprocess.check_output(load_command(load, name, **flags)))
    return figures


def run_metered(load: Loads, name: str, pids: list[int], **flags: object) -> dict[str, float]:
    """Runs a load that also measures the brokers' CPU. Without `pids`, those figures are omitted."""
    # The load requires a pid, and takes 0 for its own process.
    found = run(load, name, pids=",".join(map(str, pids or [0])), **flags)
    return {figure: value for figure, value in found.items() if pids or not figure.startswith("cpu_s")}


def rate_figures(name: str, found: dict[str, float]) -> Iterator[Figure]:
    """A ratio well above 1 shows that the broker was still warming up."""
    yield name, found["per_second"], "1/s"
    if earlier := found.get("warm_up_per_second"):
        yield f"{name}, against the end of the warm-up", found["per_second"] / earlier, ""


def failovers(load: Loads, name: str, kills: int, flags: Callable[[], dict[str, object]]) -> Iterator[float]:
    """Repeats a load that kills a node, and yields its seconds. The last victim stays down."""
    for remaining in reversed(range(kills)):
        found = run(load, name, **flags(), kill=load.cluster.shell("signal", "KILL"))
        yield found["seconds"]
        if remaining:
            load.cluster.run("up", int(found["node"]))
            time.sleep(5)  # for the node to rejoin its ISRs


def transactions(load: Loads, seconds: int, warm_up: int, rate: int) -> Iterator[Figure]:
    flags = {"partitions": 4, "duration": f"{seconds}s", "warm_up": f"{warm_up}s"}
    compiling = jit_meter(load.cluster.pids())
    for count in 16, 1:
        found = run(load, "transactions", topic=create(load, 4), clients=count, **flags)
        yield from rate_figures(PRODUCERS[count], found)
    latencies = run(load, "transform", topic=create(load, 4), output=create(load, 4), rate=rate, **flags)
    for percentile, latency in latencies.items():
        yield f"{TRANSFORM}, {percentile}", latency, "ms"
    yield COMPILING, compiling(), "%"
    load.delete_topics(rest=False)


def warm_up_transactions(load: Loads, seconds: int, rate: int) -> None:
    """Each round has new ids and a new group, so the coordinators vary among the brokers."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        list(transactions(load, min(seconds, 15), 0, rate))


def transaction_failovers(load: Loads, warm_up: int, rate: int, kills: int) -> Iterator[Figure]:
    warm_up_transactions(load, warm_up, rate)
    for gap in failovers(load, "failover", kills, lambda: {"topic": create(load, 4), "partitions": 4}):
        yield FAILOVER, gap, "s"


def groups(load: Loads, warm_up: int) -> Iterator[Figure]:
    found = run(load, "join", topic=create(load, 1000), partitions=1000, clients=50, warm_up=f"{warm_up}s")
    yield JOIN, found["seconds"], "s"


def group_state(load: Loads, count: int) -> Iterator[Figure]:
    """The cost of a request with a tenth of the groups and members, and with all."""
    flags = {"topic": create(load, 10), "partitions": 10, "pids": ",".join(map(str, load.cluster.pids()))}
    for stored, members in (count // 10, 50), (count, 500):
        for request, cost in run(load, "group-state", keys=stored, clients=members, **flags).items():
            yield f"CPU per {request}, {stored:,} groups and {members} members", cost, "ms"


def idle_producers(load: Loads) -> Iterator[Figure]:
    pids = ",".join(map(str, load.cluster.pids()))
    for count in 10_000, 100_000:
        for unit, cost in run(load, "idle-producers", topic=create(load, 1), keys=count, pids=pids, duration="10m").items():
            yield f"CPU per {unit} beside {count:,} idle producer ids", cost, "ms"
