"""The suites `produce`, `consume`, `cold` and `tmpfs`, with `rookery bench` and with franz-go."""

import contextlib
import os
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import compaction
import free_memory
import processes
from clusters import NODES, LoadError, Rookery, Running
from exactly_once import Figure, create, run_metered
from loads import REPLICAS, Loads, drop_caches

# Stores the full result of a named load of `rookery bench`.
Keep = Callable[[str, object], None]

TOOL, LIBRARY = "rookery", "franz-go"
DISK_SHARE = "produce throughput, share of the disk's limit"
MEMORY = "resident memory under load"
COMPILING = "bulk loads: share of JIT compilation in the CPU"
WRITTEN_BACK = "produce throughput with write-back"
RECENT, COLD = "from the tail", "from a cold disk"
CONSUMERS = 3
TOGETHER = f"by {CONSUMERS} consumers"
# The default size of a node's cache of batches. That of a baseline can be larger for 30 s.
CACHE_KEPT_BYTES, CACHE_SHRINKS_WITHIN_SECONDS = 256 << 20, 45
# Spread over all nodes, this is 1.5 times what their caches keep.
DISPLACING_MB = 1200
COLD_SHARE_MIN = 0.9


@dataclass(frozen=True)
class Kind:
    size: int
    partitions: int
    codec: str
    client: str

    def __str__(self) -> str:
        name = f"{self.size} B, {self.partitions} partitions, {self.codec}"
        return name if self.client == TOOL else f"{name}, {self.client}"

    @property
    def is_read_together(self) -> bool:
        """Whether this load is also measured with several consumers."""
        return (self.size, self.codec, self.client) == (1024, "none", LIBRARY)


def parse_kinds(loads: str, clients: list[str]) -> list[Kind]:
    try:
        parts = [load.split(",") for load in loads.split()]
        return [Kind(int(size), int(count), codec, client) for size, count, codec in parts for client in clients]
    except ValueError:
        sys.exit(f"bench: expected loads such as 1024,12,none (record size, partitions, codec), not {loads!r}")


def evict_files(load: Loads) -> bool:
    """Removes the cluster's files from the page cache. Returns whether that was possible."""
    if isinstance(load.cluster, Running):
        return bool(drop_caches())
    os.sync()
    for path in Path(load.cluster.folder).rglob("*"):
        with contextlib.suppress(FileNotFoundError, IsADirectoryError), path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    return True


def until_caches_shrink(load: Loads) -> None:
    """Waits until Rookery caches only its newest batches. A cache configured to be larger takes the whole wait."""
    end = time.monotonic() + CACHE_SHRINKS_WITHIN_SECONDS
    for node in range(1, NODES + 1) if isinstance(load.cluster, Rookery) else []:
        while compaction.metrics(load, node)["storage_tail_bytes"] > CACHE_KEPT_BYTES and time.monotonic() < end:
            time.sleep(1)


class Suite:
    """One run of one cluster, with a topic for each kind of load."""

    def __init__(self, load: Loads, kinds: list[Kind], cold_kinds: list[Kind], megabytes: float, keep: Keep) -> None:
        self.load, self.megabytes, self.keep = load, megabytes, keep
        self.pids: list[int] = load.cluster.pids()
        self.topics = {kind: create(load, kind.partitions) for kind in kinds}
        # By kind and number of consumers.
        readers = [(kind, 1) for kind in cold_kinds] + [(k, CONSUMERS) for k in cold_kinds if k.is_read_together]
        self.unread = {(kind, consumers): create(load, kind.partitions) for kind, consumers in readers}
        time.sleep(1.5)  # Kafka's followers can back off for 1 s before they fetch a new partition

    def transfer(self, command: str, kind: Kind, topic: str, name: str, **more: object) -> dict[str, float]:
        """Runs `produce` or `consume`. `more` has flags for the franz-go load."""
        records = int(self.megabytes * 1e6 / kind.size)
        if kind.client == LIBRARY:
            flags = {"records": records, "record_bytes": kind.size, "codec": kind.codec}
            return run_metered(self.load, command, self.pids, topic=topic, **flags, **more)
        writing = ["--records", records, "--codec", kind.codec] if command == "produce" else []
        result = self.load.bench(command, topic, "--record-bytes", kind.size, *writing)
        self.keep(f"{name}, {kind}", result)
        transferred = result[f"{command}d"]
        if transferred["records"] != records:
            raise LoadError(f"{name}, {kind}: {transferred['records']} records instead of {records}")
        client = result["client"]["cpu_s_per_gb"]
        return {**(result["brokers"] or {}), "mb_per_s": transferred["mb_per_s"], "client_cpu_s_per_gb": client}

    def produce(self, kind: Kind, disk_limit: float | None) -> Iterator[Figure]:
        with free_memory.supplied(REPLICAS * self.megabytes):
            write_back = bool(disk_limit and self.pids)
            found = self.transfer("produce", kind, self.topics[kind], "produce", write_back=write_back)
        os.sync()  # or the next load would wait for this one's dirty pages
        yield f"produce throughput, {kind}", found["mb_per_s"], "MB/s"
        if synced := found.get("synced_mb_per_s"):
            yield f"{WRITTEN_BACK}, {kind}", synced, "MB/s"
        if self.pids:
            yield f"CPU produced, {kind}", found["cpu_s_per_gb"], "s/GB"
        yield f"CPU of the load tool, {kind}", found["client_cpu_s_per_gb"], "s/GB"
        if kind.codec == "none" and disk_limit:
            yield f"{DISK_SHARE}, {kind}", 100 * REPLICAS * found["mb_per_s"] / disk_limit, "%"
            if written := found.get("written_per_user_byte"):
                yield f"bytes written per user byte and replica, {kind}", written / REPLICAS, ""

    def consume(self, kind: Kind, topic: str, source: str, consumers: int = 1) -> Iterator[Figure]:
        """The figures count the bytes delivered to all consumers."""
        source += f" {TOGETHER}" if consumers > 1 else ""
        found = self.transfer("consume", kind, topic, f"consume {source}", clients=consumers)
        yield f"consume throughput {source}, {kind}", found["mb_per_s"], "MB/s"
        if self.pids:
            yield f"CPU consumed {source}, {kind}", found["cpu_s_per_gb"], "s/GB"

    def recent_together(self, kind: Kind) -> Iterator[Figure]:
        """On a new topic, because an earlier reader would have changed what the caches hold."""
        topic = create(self.load, kind.partitions)
        self.transfer("produce", kind, topic, "fill")
        os.sync()
        with free_memory.supplied(self.megabytes):
            yield from self.consume(kind, topic, RECENT, CONSUMERS)

    def recent(self, disk_limit: float | None, consumes: bool) -> Iterator[Figure]:
        memory, compiling = [], processes.jit_meter(self.pids)
        for kind, topic in self.topics.items():
            yield from self.produce(kind, disk_limit)
            if self.pids:
                memory.append(processes.resident_mb(self.pids))
            if consumes:
                yield from self.consume(kind, topic, RECENT)
        if self.pids:
            yield MEMORY, max(*memory, processes.resident_mb(self.pids)), "MB"
            yield COMPILING, compiling(), "%"
        for kind in self.topics:
            if consumes and kind.is_read_together:
                yield from self.recent_together(kind)

    def cold(self) -> Iterator[Figure]:
        """Reads the unread topics, after newer records have replaced them in the brokers' caches."""
        cluster = self.load.cluster
        self.load.produce(DISPLACING_MB, 1024, 12, "none")
        until_caches_shrink(self.load)
        if not evict_files(self.load):
            return
        for (kind, consumers), topic in self.unread.items():
            is_checked = isinstance(cluster, Rookery) and kind.codec == "none"
            before = cluster.read_mb() if is_checked else 0
            with free_memory.supplied(self.megabytes):
                figures = list(self.consume(kind, topic, COLD, consumers))
            if is_checked and (read := cluster.read_mb() - before) < COLD_SHARE_MIN * self.megabytes:
                raise LoadError(f"{kind}: not cold, the nodes read {read:.0f} of {self.megabytes:.0f} MB from disk")
            yield from figures

    def measure(self, disk_limit: float | None, consumes: bool) -> Iterator[Figure]:
        for (kind, _), topic in self.unread.items():
            self.transfer("produce", kind, topic, "fill")
        os.sync()
        if self.topics:
            yield from self.recent(disk_limit, consumes)
        if self.unread:
            yield from self.cold()


def warm_up(load: Loads, kinds: list[Kind], megabytes: float, total_megabytes: float) -> None:
    """Runs the loads that will be measured, in rounds, until the total is written and read."""
    while total_megabytes > 0:
        suite = Suite(load, kinds, [], megabytes, keep=lambda *_: None)
        costs, compiling = [], processes.jit_meter(suite.pids)
        for kind, topic in suite.topics.items():
            found = suite.transfer("produce", kind, topic, "warm-up")
            costs.append(f"{found['cpu_s_per_gb']:.1f} s/GB" if suite.pids else f"{found['mb_per_s']:.0f} MB/s")
            suite.transfer("consume", kind, topic, "warm-up")
            total_megabytes -= megabytes
        costs += [f"{compiling():.0f} % JIT"] if suite.pids else []
        print(f"bench: {load.cluster.name} is warming up: {', '.join(costs)}", file=sys.stderr)
        load.delete_topics(rest=False)


def on_tmpfs(load: Loads, kinds: list[Kind], megabytes: float, keep: Keep) -> Iterator[Figure]:
    """The produce loads of a cluster whose data is in memory."""
    suite = Suite(load, kinds, [], megabytes, lambda name, result: keep(f"{name}, tmpfs", result))
    for kind in kinds:
        for figure, value, unit in suite.produce(kind, None):
            yield f"{figure}, tmpfs", value, unit
