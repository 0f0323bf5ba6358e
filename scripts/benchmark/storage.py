"""The `disk-*` suites: keyed records over many partitions, on disks like cloud volumes."""

import contextlib
import functools
import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, fields

import bulk
import compaction
import free_memory
import processes
from clusters import NODES, LoadError, Rookery
from disks import RETENTION_CHECK_SECONDS, Disks, Volume
from exactly_once import Figure, create, load_command, run
from loads import REPLICAS, Loads

RECORD_BYTES = compaction.UPDATE_BYTES
LARGE_BATCH_RECORDS = 64
SAMPLED_PARTITIONS = 10
STEADY_PARTITIONS, STEADY_RATE = 12, 500
# The time that a cluster has to react to a slow disk.
REACTION_SECONDS = 3
LOAD_TIMEOUT = "30m"
# Too small to serve a repeated replay. By default, Rookery can cache what it has read for 30 s.
SMALL_CACHE = f"log.cache.bytes={4 << 20}"

TOPIC_REPLAY, PARTITION_REPLAY = "cold replay of a topic", "cold replay of one partition"
BANDWIDTH = f"{PARTITION_REPLAY}: share of the disk's bandwidth that its reads allow"
WRITTEN = "device bytes written per byte and replica"
SMALL, LARGE = "single records", "batches of 64 KiB"
SLOW_DISK = f"one slow disk, from {REACTION_SECONDS} s on"
BESIDE = {work: f"another topic during {work}" for work in ("replay", "move", "compaction", "retention")}
P99, P99_ADDED = "p99 against normal", "p99 above normal"
COMPACTED = "compacted disk against live data"
TWO_DISKS = "throughput on two disks against one"
GROWTH = {cost: f"ten times the batches: {cost}" for cost in ("CPU of a deletion", "restart", "memory")}


@dataclass(frozen=True)
class Sizes:
    """Each field has a variable, such as DISK_IOPS, which `scripts/bench --help` describes."""

    gb: int = 16
    iops: int = 3000
    mb_per_s: int = 125
    slow_iops: int = 20
    idle: int = 25
    records: int = 120_000
    partitions: int = 200
    rate: int = 3000
    bulk_records: int = 1_000_000
    bulk_partitions: int = 1000
    retention_partitions: int = 4000
    growth_records: int = 6_000_000

    @classmethod
    def from_environment(cls) -> Sizes:
        values = {}
        for field in fields(cls):
            variable = f"DISK_{field.name.upper()}"
            text = os.environ.get(variable, str(field.default))
            if not text.isdecimal() or int(text) == 0:
                sys.exit(f"bench: {variable} must be a positive integer, not {text!r}")
            values[field.name] = int(text)
        return cls(**values)

    def volume(self) -> Volume:
        return Volume(self.gb, self.iops, self.mb_per_s)


@dataclass
class Suite:
    """One turn of one cluster."""

    load: Loads
    disks: Disks
    sizes: Sizes
    seconds: int
    keys: int
    dirty_percent: int
    run_number: int

    def run(self, name: str, topic: str, **flags: object) -> dict[str, float]:
        pids = ",".join(map(str, self.load.cluster.pids()))
        return run(self.load, name, topic=topic, pids=pids, duration=LOAD_TIMEOUT, **flags)

    @contextlib.contextmanager
    def background(self, name: str, **flags: object) -> Iterator[subprocess.Popen[bytes]]:
        command = load_command(self.load, name, **flags)
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            try:
                yield process
            finally:
                process.kill()

    def topic(self, partitions: int, *configs: str, replicas: int = REPLICAS) -> str:
        topic = create(self.load, partitions, *(f"--config={config}" for config in configs), replicas=replicas)
        run(self.load, "await-leaders", topic=topic, duration="3m")
        return topic

    def filled(self, partitions: int, records: int, replicas: int = REPLICAS, **flags: object) -> str:
        """A new topic with one record per batch, once the disks are idle."""
        topic = self.topic(partitions, replicas=replicas)
        self.run("keyed", topic, partitions=partitions, records=records, **flags)
        self.disks.until_idle(self.sizes.idle)
        return topic

    def empty_caches(self, topic: str, config: str = "") -> None:
        """Kafka caches records only in the page cache, and a restart would undo its warm-up."""
        if isinstance(self.load.cluster, Rookery):
            for node in range(1, NODES + 1):
                self.load.cluster.restart(node, CONFIG=f"{os.environ.get('CONFIG', '')} {config}")
            self.disks.limit()
            run(self.load, "await-leaders", topic=topic, duration="3m")
            self.disks.until_idle(self.sizes.idle)
        bulk.evict_files(self.load)

    def warm_up(self, seconds: int, megabytes: float) -> None:
        kind = bulk.Kind(1024, STEADY_PARTITIONS, "none", bulk.LIBRARY)
        bulk.warm_up(self.load, [kind], min(megabytes, 300), megabytes)
        if seconds:
            topic = self.filled(self.sizes.partitions, seconds * self.sizes.rate, rate=self.sizes.rate)
            for _ in range(5):
                self.run("replay", topic)
        self.clear()

    def clear(self) -> None:
        """Prepares a cluster that stays up for its next turn."""
        self.load.delete_topics(rest=False)
        self.disks.until_idle(self.sizes.idle)
        self.disks.trim()

    def cold_read(self, topic: str, **flags: object) -> dict[str, float]:
        bulk.evict_files(self.load)
        before = self.disks.traffic()
        return self.run("replay", topic, **flags) | self.disks.until_idle(1).since(before)._asdict()

    def replay_topic(self) -> Iterator[Figure]:
        topic = self.filled(self.sizes.partitions, self.sizes.records, rate=self.sizes.rate)
        self.empty_caches(topic)
        with free_memory.supplied(REPLICAS * self.sizes.records * RECORD_BYTES / 1e6):
            yield from replay_figures(TOPIC_REPLAY, self.cold_read(topic))

    def replay_partition(self) -> Iterator[Figure]:
        sizes = self.sizes
        topic = self.filled(sizes.bulk_partitions, sizes.bulk_records, rate=0)
        self.empty_caches(topic)
        written = min(sizes.bulk_partitions, sizes.bulk_records)
        sampled = range(0, written, -(-written // SAMPLED_PARTITIONS))
        reads = [self.cold_read(topic, partition=partition) for partition in sampled]
        total = {name: sum(read[name] for read in reads) for name in reads[0]}
        yield from replay_figures(PARTITION_REPLAY, total)
        # One partition can fit into a burst of the throttle, so this is calculated from the counts.
        bandwidth = sizes.mb_per_s * 1e6
        disk_seconds = max(total["reads"] / sizes.iops, total["read_bytes"] / bandwidth)
        yield BANDWIDTH, 100 * total["bytes"] / disk_seconds / bandwidth, "%"

    def written(self, name: str, **flags: object) -> Iterator[Figure]:
        topic = self.topic(self.sizes.partitions)
        before = self.disks.until_idle(self.sizes.idle)
        found = self.run("keyed", topic, partitions=self.sizes.partitions, **flags)
        # The index is flushed up to a minute after a write.
        traffic = self.disks.until_idle(3 * self.sizes.idle).since(before)
        yield f"{WRITTEN}, {name}", traffic.written_bytes / (REPLICAS * found["records"] * RECORD_BYTES), ""
        yield f"keyed records written, {name}", found["records"] / found["seconds"], "1/s"
        yield f"keyed records per batch, {name}", found["records"] / found["batches"], ""

    def write_small(self) -> Iterator[Figure]:
        """Follows a load that leaves segments to recycle, as a node in service has."""
        partitions = self.sizes.partitions
        lead_in = {"partitions": partitions, "records": 2 * self.sizes.records, "rate": self.sizes.rate}
        self.run("keyed", self.topic(partitions), **lead_in)
        return self.written(SMALL, records=4 * self.sizes.records, rate=self.sizes.rate)

    def write_large(self) -> Iterator[Figure]:
        return self.written(LARGE, records=self.sizes.bulk_records, rate=0, batch=LARGE_BATCH_RECORDS)

    def sort(self) -> Iterator[Figure]:
        """Writes at full speed, and counts the time until the sorter's last read."""
        written = self.sizes.bulk_records * RECORD_BYTES
        for partitions in self.sizes.partitions, self.sizes.bulk_partitions:
            topic = self.topic(partitions)
            with free_memory.supplied():
                before, start = self.disks.traffic(), time.monotonic()
                self.run("keyed", topic, partitions=partitions, records=self.sizes.bulk_records, rate=0, batch=8)
                end = time.monotonic()
            while time.monotonic() < end + self.sizes.idle:
                last = self.disks.traffic()
                time.sleep(1)
                if self.disks.traffic().since(last).read_bytes > self.sizes.mb_per_s * 1e6 / 10:
                    end = time.monotonic()
            name = f"writing and sorting {partitions} partitions"
            yield f"{name}: throughput", written / 1e6 / (end - start), "MB/s"
            yield f"{name}: {WRITTEN}", self.disks.traffic().since(before).written_bytes / REPLICAS / written, ""
            self.clear()

    def latencies(self, topic: str, work: Callable[[], object], skipped: int) -> dict[str, float]:
        """Of a steady load while `work` runs, but for at least `seconds` after the skipped ones."""
        flags = {"partitions": STEADY_PARTITIONS, "rate": STEADY_RATE, "warm_up": f"{skipped}s"}
        with free_memory.supplied(), self.background("steady", topic=topic, duration=LOAD_TIMEOUT, **flags) as steady:
            assert steady.stdout
            if steady.stdout.readline():
                end = time.monotonic() + skipped + self.seconds
                work()
                time.sleep(max(0, end - time.monotonic()))
            return result_of(steady)

    def disturbed(self, name: str, work: Callable[[], object], skipped: int = 0) -> Iterator[Figure]:
        topic = self.topic(STEADY_PARTITIONS)
        normal = self.latencies(topic, lambda: None, skipped=2)
        during = self.latencies(topic, work, skipped)
        yield f"{name}: normal p99", normal["p99"], "ms"
        for statistic in "p50", "p99", "maximum":
            yield f"{name}: {statistic}", during[statistic], "ms"
        yield f"{name}: {P99}", during["p99"] / normal["p99"], ""
        yield f"{name}: {P99_ADDED}", during["p99"] - normal["p99"], "ms"
        yield f"{name}: time measured", during["seconds"], "s"

    def slow_disk(self) -> Iterator[Figure]:
        slowed = self.disks.slowed(self.run_number % NODES, self.sizes.slow_iops)
        # The disk stays slow until the last record is acknowledged.
        with contextlib.ExitStack() as stack:
            yield from self.disturbed(SLOW_DISK, lambda: stack.enter_context(slowed), REACTION_SECONDS)

    def beside_reads(self, work: str, replicas: int) -> Iterator[Figure]:
        """Repeats the load `replay` or `move`, so that a fast broker is disturbed for as long."""
        topic = self.filled(self.sizes.partitions, self.sizes.records, replicas, rate=self.sizes.rate)
        self.empty_caches(topic, SMALL_CACHE if work == "replay" else "")
        durations, before = [], self.disks.traffic()

        def repeat() -> None:
            end = time.monotonic() + self.seconds
            while time.monotonic() < end:
                bulk.evict_files(self.load)
                durations.append(self.run(work, topic)["seconds"])

        yield from self.disturbed(BESIDE[work], repeat)
        megabytes = self.sizes.records * RECORD_BYTES / 1e6
        yield f"{BESIDE[work]}: rate of the {work}", megabytes / statistics.mean(durations), "MB/s"
        read_mb = self.disks.traffic().since(before).read_bytes / 1e6
        yield f"{BESIDE[work]}: device bytes read per byte", read_mb / len(durations) / megabytes, ""

    def beside_compaction(self) -> Iterator[Figure]:
        partitions, records = self.sizes.partitions, self.sizes.bulk_records
        topic = self.filled(partitions, records, rate=0, keys=records // 2)
        # Kafka never compacts the active segment, and rolls it only on an append.
        self.load.command("config", "set", "topic", topic, "segment.ms=1000", "--yes")
        self.empty_caches(topic)
        time.sleep(1)
        self.run("keyed", topic, partitions=partitions, records=partitions, rate=0)
        self.disks.until_idle(1)

        def compact() -> None:
            self.load.command("config", "set", "topic", topic, "cleanup.policy=compact", "--yes")
            # About 43% of the records survive.
            self.run("await-compaction", topic, records=records // partitions * 3 // 4)

        yield from self.disturbed(BESIDE["compaction"], compact)

    def beside_retention(self) -> Iterator[Figure]:
        topic = self.filled(self.sizes.retention_partitions, self.sizes.records, rate=0)

        def expire() -> None:
            self.load.command("config", "set", "topic", topic, "retention.ms=1", "--yes")
            # Polling thousands of partitions from the start would itself disturb the other topic.
            time.sleep(RETENTION_CHECK_SECONDS + self.seconds)
            self.run("await-retention", topic)

        yield from self.disturbed(BESIDE["retention"], expire)

    def compacted_size(self, mb_per_s: int) -> Iterator[Figure]:
        """Writes each key once, then three times as many random updates."""
        live, rate = self.keys * RECORD_BYTES, mb_per_s * 1_000_000 // RECORD_BYTES
        fill = -(-self.keys // rate)
        topic = self.topic(compaction.PARTITIONS, *compaction.topic_configs(live, self.dirty_percent / 100))
        self.disks.until_idle(self.sizes.idle)
        empty = self.disks.used_bytes()

        def fullest() -> float:
            return max(used - before for used, before in zip(self.disks.used_bytes(), empty)) / live

        flags = {"partitions": compaction.PARTITIONS, "keys": self.keys, "rate": rate}
        samples, start = [], time.monotonic()
        with self.background("updates", topic=topic, warm_up=f"{fill}s", duration=f"{3 * fill}s", **flags) as updates:
            while updates.poll() is None:
                time.sleep(1)
                samples.append(fullest())
                self.disks.trim()
            result_of(updates)
        name = f"{COMPACTED} at {mb_per_s} MB/s"
        yield f"{name}: rate reached", mb_per_s * 4 * fill / (time.monotonic() - start), "MB/s"
        yield f"{name}: maximum", max(samples), ""
        yield f"{name}: mean of the last quarter", statistics.mean(samples[len(samples) * 3 // 4 :]), ""
        self.disks.until_idle(self.sizes.idle)
        yield f"{name}: once idle", fullest(), ""

    def two_disks(self) -> Iterator[Figure]:
        """At a quarter of the bandwidth, so that the disks are the limit and not the CPU."""
        if type(self.load.cluster) is not Rookery:
            return
        self.disks.volume = self.disks.volume._replace(mb_per_s=max(1, self.sizes.mb_per_s // 4))
        self.disks.limit()

        def throughput() -> float:
            flags = {"partitions": self.sizes.partitions, "records": self.sizes.bulk_records // 2}
            topic = self.topic(self.sizes.partitions)
            with free_memory.supplied():
                found = self.run("keyed", topic, rate=0, batch=2 * LARGE_BATCH_RECORDS, **flags)
            return found["records"] * RECORD_BYTES / 1e6 / found["seconds"]

        one = throughput()
        yield "throughput on one disk", one, "MB/s"
        self.clear()
        with self.disks.doubled():
            yield TWO_DISKS, throughput() / one, ""

    def growth(self) -> Iterator[Figure]:
        if not isinstance(self.load.cluster, Rookery):
            return
        sizes, cluster = self.sizes, self.load.cluster
        topic = self.topic(sizes.partitions, replicas=1)

        def costs_after(records: int) -> tuple[float, float, float]:
            self.run("keyed", topic, partitions=sizes.partitions, records=records, rate=0)
            self.disks.until_idle(sizes.idle)
            self.disks.trim()
            deleted = self.filled(sizes.partitions, sizes.records, replicas=1, rate=0)
            restart = statistics.median(cluster.restart(node) for node in range(1, NODES + 1))
            self.disks.limit()
            self.disks.until_idle(sizes.idle)
            before = processes.cpu_seconds(*cluster.pids())
            self.load.delete_topic(deleted)
            time.sleep(RETENTION_CHECK_SECONDS)
            return processes.cpu_seconds(*cluster.pids()) - before, restart, processes.resident_mb(cluster.pids())

        tenth = sizes.growth_records // 10
        for name, unit, few, many in zip(GROWTH.values(), ("s", "s", "MB"), costs_after(tenth), costs_after(9 * tenth)):
            yield name, many / few, ""
            yield f"{name}, absolute", many, unit
        tables = (table for disk in self.disks.disks for table in disk.mount.glob("log/*.sst"))
        yield "index per stored batch", sum(table.stat().st_size for table in tables) / (10 * tenth), "B"


def result_of(process: subprocess.Popen[bytes]) -> dict[str, float]:
    """Closes a load's input, and waits for its figures."""
    output = process.communicate()[0]
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, process.args)
    figures: dict[str, float] = json.loads(output)
    return figures


def replay_figures(name: str, found: dict[str, float]) -> Iterator[Figure]:
    if found["read_bytes"] < 0.9 * found["bytes"]:
        raise LoadError(f"{name}: the disks read only {found['read_bytes']} of {found['bytes']} bytes")
    gigabytes = found["bytes"] / 1e9
    yield f"{name}: throughput", 1000 * gigabytes / found["seconds"], "MB/s"
    yield f"{name}: device reads", found["reads"] / gigabytes, "1/GB"
    yield f"{name}: device bytes read per byte", found["read_bytes"] / found["bytes"], ""
    yield f"{name}: CPU", found["cpu_s"] / gigabytes, "s/GB"


SUITES: dict[str, Callable[[Suite], Iterator[Figure]]] = {
    "disk-replay-topic": Suite.replay_topic,
    "disk-replay-partition": Suite.replay_partition,
    "disk-write-small": Suite.write_small,
    "disk-write-large": Suite.write_large,
    "disk-sort": Suite.sort,
    "disk-slow": Suite.slow_disk,
    "disk-beside-replay": functools.partial(Suite.beside_reads, work="replay", replicas=REPLICAS),
    "disk-beside-move": functools.partial(Suite.beside_reads, work="move", replicas=NODES - 1),
    "disk-beside-compaction": Suite.beside_compaction,
    "disk-beside-retention": Suite.beside_retention,
    "disk-compacted-5": functools.partial(Suite.compacted_size, mb_per_s=5),
    "disk-compacted-20": functools.partial(Suite.compacted_size, mb_per_s=20),
    "disk-two": Suite.two_disks,
    "disk-growth": Suite.growth,
}
