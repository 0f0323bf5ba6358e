"""The suite for share groups and RabbitMQ's quorum queues. tests/clients/go/loads generates its load."""

from collections.abc import Iterator

from calibration import STOLEN, steal_meter
from clusters import RabbitMQ, Rookery
from exactly_once import Figure, create, failovers, rate_figures, run, run_metered
from loads import Loads

CONSUMERS = 16
WAITING = 100_000
THROUGHPUT = f"acknowledged records, 1 partition, {CONSUMERS} consumers"
LATENCY = "queue, send to receipt"
FAILOVER = "next delivery after kill -9 of the queue's leader"
WAITING_MEMORY = f"memory per waiting record, of {WAITING:,}"
WAITING_THROUGHPUT = f"acknowledged records behind {WAITING:,} waiting ones, against none"


def new_queue(load: Loads) -> dict[str, object]:
    """The flags that select it."""
    if isinstance(load.cluster, RabbitMQ):
        return {"topic": load.topic(), "amqp": True}
    return {"topic": create(load, 1)}


def waiting(load: Loads, seconds: int, warm_up: int) -> Iterator[Figure]:
    pids = ",".join(map(str, load.cluster.pids()))
    memory = run(load, "queue-memory", **new_queue(load), delay_header=True, waiting=WAITING, pids=pids)
    yield WAITING_MEMORY, memory["bytes"], "B"
    flags = {**new_queue(load), "clients": CONSUMERS, "duration": f"{seconds}s", "warm_up": f"{warm_up}s"}
    without = run_metered(load, "queue-throughput", [], **flags, delay_header=True)["per_second"]
    behind = run_metered(load, "queue-throughput", [], **flags, delay_header=True, waiting=WAITING)["per_second"]
    yield f"{THROUGHPUT}, delay header enabled", without, "1/s"
    yield WAITING_THROUGHPUT, behind / without, ""


def suite(load: Loads, seconds: int, warm_up: int, rate: int, kills: int) -> Iterator[Figure]:
    # One queue for both loads: a JVM is warm only in the roles that it has had.
    flags = {**new_queue(load), "clients": CONSUMERS, "duration": f"{seconds}s", "warm_up": f"{warm_up}s"}
    # The CPU figure includes the warm-up, which would be unfair to a JVM.
    pids = load.cluster.pids() if isinstance(load.cluster, Rookery) else []
    found = run_metered(load, "queue-throughput", pids, **flags)
    yield from rate_figures(THROUGHPUT, found)
    if pids:
        yield f"{THROUGHPUT}, CPU each", found["cpu_s_per_record"] * 1e6, "µs"
    stolen = steal_meter()
    for percentile, latency in run(load, "queue-latency", **flags, rate=rate).items():
        yield f"{LATENCY}, {percentile}", latency, "ms"
    yield f"{LATENCY}: {STOLEN}", stolen(), "%"
    if isinstance(load.cluster, Rookery):
        yield from waiting(load, seconds, warm_up)
    for gap in failovers(load, "queue-failover", kills, lambda: new_queue(load)):
        yield FAILOVER, gap, "s"
