"""The suite for millions of idle transactional ids: their memory, their cost and their failover."""

from collections.abc import Callable, Iterator
from urllib.request import urlopen

from backlog import address
from clusters import LoadError
from exactly_once import Figure, create, run
from loads import Loads
from processes import cpu_seconds, resident_mb

CONNECTIONS = 500  # to each broker
PAGES = 500  # so that background work after the writes is a small part of the CPU time
COUNTED = 'rookery_memory_state_bytes{kind="transactions"}'


def get(node: int, path: str) -> str:
    with urlopen(address(node) + path, timeout=60) as response:
        return str(response.read(), "utf-8")


def metric(name: str, nodes: list[int]) -> list[float]:
    return [float(line.split()[-1]) for node in nodes for line in get(node, "/metrics").splitlines() if line.startswith(name + " ")]


def held(load: Loads, count: int, nodes: list[int]) -> Iterator[Figure]:
    if (found := sum(metric("rookery_coordinator_transactional_ids", nodes))) < count:
        raise LoadError(f"{len(nodes)} nodes hold {found:.0f} of {count} transactional ids")
    yield f"{count:,} ids on {len(nodes)} nodes: counted by the largest", max(metric(COUNTED, nodes)) / 1e6, "MB"
    yield f"{count:,} ids on {len(nodes)} nodes: memory of the largest", resident_mb(load.cluster.pids()), "MB"


def suite(load: Loads, count: int) -> Iterator[Figure]:
    pids = load.cluster.pids()

    def cost(work: Callable[..., object], *arguments: int) -> float:
        before = cpu_seconds(*pids)
        work(*arguments)
        return 1000 * (cpu_seconds(*pids) - before)

    def fill(first: int, end: int) -> None:
        run(load, "idle-ids", topic="first", first=first, keys=end, clients=CONNECTIONS, duration="30m")

    def list_pages() -> None:
        for _ in range(PAGES):
            get(1, "/admin/v1/transactions?limit=100")

    measured = count // 50
    for first, end in (0, count // 10), (count // 10, count):
        fill(first, end - measured)
        yield f"CPU per new transactional id beside {end:,}", cost(fill, end - measured, end) / measured, "ms"
        yield f"CPU per page of 100 of {end:,} transactional ids", cost(list_pages) / PAGES, "ms"
    run(load, "known-ids", topic=create(load, 1), keys=count)
    yield from held(load, count, [1, 2, 3])
    found = run(load, "known-ids", topic=create(load, 1), keys=count, kill=load.cluster.shell("signal", "KILL"))
    yield f"all coordinators serve after kill -9, with {count:,} ids", found["seconds"], "s"
    yield from held(load, count, [2, 3])
