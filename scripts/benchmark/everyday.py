"""The suite `everyday`: keyed JSON from the Java client. tests/clients/java/4.4/Everyday.java is the load."""

import functools
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass

import free_memory
import processes
from calibration import STOLEN, steal_meter
from clusters import NODES, RESTS_AFTER_MAX, RESTS_FOR, LoadError, Rookery
from disks import IDLE_BYTES_PER_SECOND
from exactly_once import Figure, create, run
from loads import REPLICAS, Loads

CPU, CPU_AFTER = "CPU per record", "CPU per record after the load"
WRITTEN = "bytes written per plain byte and replica"
ACK_P99, END_TO_END_P99 = "acknowledgement, p99", "end to end, p99"
COMPILING = "share of JIT compilation in the CPU"
# The optimizing compiler would take a core from the brokers for most of a short load.
JVM = ["-Xms512M", "-Xmx512M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "--enable-native-access=ALL-UNNAMED"]
# A batch of one record, with its header.
BATCH_BYTES = 300
# Rookery sorts 5 s after this much was written, and otherwise after ten minutes.
SORTED_BYTES_MIN = 4 << 20
# Those 5 s, and the period at which a node checks for such work.
REST_MIN = 8


@dataclass(frozen=True)
class Kind:
    name: str
    partitions: int
    producers: int
    groups: int = 0
    # Records per second of all producers, or 0 for no limit.
    rate: int = 0
    settings: tuple[str, ...] = ()

    def figure(self, what: str) -> str:
        return f"everyday, {self.name}: {what}"


def full(codec: str) -> Kind:
    """With the default linger, a client that lacks CPU sends batches that are half empty."""
    return Kind(f"full {codec} batches", 12, producers=1, settings=(f"compression.type={codec}", "linger.ms=100"))


KINDS = {
    "services": Kind("services", 100, producers=8, groups=3, rate=2000),
    "wide": Kind("wide", 1000, producers=2, rate=10_000),
    "lz4": full("lz4"),
    "zstd": full("zstd"),
}
# The load, the figure, and its highest ratio to the peer's.
GOALS = [
    ("services", CPU, 0.45),
    ("services", WRITTEN, 4.0),
    ("services", ACK_P99, 0.4),
    ("wide", CPU, 0.25),
    ("wide", WRITTEN, 1.0),
    ("wide", ACK_P99, 0.4),
    ("lz4", CPU, 0.4),
    ("zstd", CPU, 0.45),
]


@functools.cache
def class_path() -> str:
    """Fetches the client and compiles the load, once for each version of them."""
    done = subprocess.run(["tests/clients/setup", "java"], check=False, stdout=subprocess.PIPE, text=True)
    if done.returncode:
        sys.exit("bench: the suite everyday needs the Java client: run 'scripts/packages clients'")
    return f"{done.stdout.strip()}/classes:{done.stdout.strip()}/libs/*"


class Suite:
    """One kind of load on one cluster."""

    def __init__(self, load: Loads, kind: Kind) -> None:
        self.load, self.kind, self.topic = load, kind, ""
        self.pids: list[int] = load.cluster.pids()

    def until_rest(self, seconds: int) -> tuple[float, float]:
        """Waits for `seconds` without writes. Returns the written bytes and the CPU time from before them."""
        os.sync()
        last = processes.written_bytes(self.pids)
        counted, idle = (last, processes.cpu_seconds_without_jit(self.pids)), 0
        for _ in range(RESTS_AFTER_MAX + seconds):
            time.sleep(1)
            now = processes.written_bytes(self.pids)
            idle += 1
            if now - last > NODES * IDLE_BYTES_PER_SECOND:
                counted, idle = (now, processes.cpu_seconds_without_jit(self.pids)), 0
            if idle >= seconds:
                return counted
            last = now
        raise LoadError(f"{self.load.column} still writes {RESTS_AFTER_MAX} s after the load {self.kind.name}")

    def run(self, warm_up: int, seconds: int, rest: int) -> dict[str, float]:
        """Returns the client's figures, and what the brokers used. `rest` is 0 not to wait for their disks."""
        kind = self.kind
        if not self.topic:
            self.topic = create(self.load, kind.partitions)
            run(self.load, "await-leaders", topic=self.topic, duration="180s")
        command = ["java", *JVM, "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", class_path(), "Everyday"]
        numbers = kind.producers, kind.groups, kind.rate, warm_up, seconds
        command += [self.load.cluster.bootstrap, self.topic, *map(str, numbers), *kind.settings]
        cached_mb = REPLICAS * kind.rate * BATCH_BYTES * (warm_up + seconds) / 1e6 or free_memory.RESERVE_MB_MAX
        os.sync()
        with (
            free_memory.supplied(cached_mb),
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client,
        ):
            try:
                found = self.follow(client, rest)
            finally:
                client.kill()
        if not kind.rate:  # such a load would fill the disk of a cluster that stays up
            self.topic = ""
        return found

    def follow(self, client: subprocess.Popen[str], rest: int) -> dict[str, float]:
        """Reads the brokers' counters at each stage that the client prints."""

        def failed() -> LoadError:
            return LoadError(f"the Java client failed in the load {self.kind.name} on {self.load.column}")

        def cpu_at(stage: str) -> float:
            assert client.stdout
            if client.stdout.readline().strip() != stage:
                raise failed()
            return processes.cpu_seconds_without_jit(self.pids)

        cpu_at("connected")
        written_before = processes.written_bytes(self.pids)
        at_start = cpu_at("measuring")
        compiling, stolen, own = processes.jit_meter(self.pids), steal_meter(), processes.cpu_meter([client.pid])
        used = {"cpu_s": cpu_at("measured") - at_start, "stolen": stolen(), "client": own()}
        if self.pids:
            used |= {"compiling": compiling(), "resident_mb": processes.resident_mb(self.pids)}
        at_end = cpu_at("finished")
        if rest and self.pids:
            # Kafka does not rewrite what it has stored.
            written, at_rest = self.until_rest(rest if isinstance(self.load.cluster, Rookery) else min(rest, RESTS_FOR))
            used |= {"written_bytes": written - written_before, "cpu_s_after": at_rest - at_end}
        output = client.communicate()[0]
        if client.returncode:
            raise failed()
        found: dict[str, float] = json.loads(output)
        if not found["measured_records"] or found["ack_p99"] is None:
            raise LoadError(f"{self.load.column} is too far behind the load {self.kind.name} to be measured")
        return found | used

    def warm_up(self, seconds: int) -> None:
        """In rounds, because each one's groups can have other coordinators."""
        rounds = -(-seconds // 45)
        for _ in range(rounds):
            found = self.run(0, seconds // rounds, rest=0)
            progress = f"{found['per_second']:,.0f} records/s"
            if self.pids:
                progress += f", {1e6 * found['cpu_s'] / found['measured_records']:.1f} µs per record"
                progress += f", {found['compiling']:.0f} % JIT"
            print(f"bench: {self.load.column} is warming up with {self.kind.name}: {progress}", file=sys.stderr)
            self.delete_used_topic()

    def delete_used_topic(self) -> None:
        """A load with a rate keeps its topic, because a new partition's files are not part of its cost."""
        if not self.topic:
            self.load.delete_topics(rest=False)

    def measure(self, warm_up: int, seconds: int, rest: int) -> Iterator[Figure]:
        found, name = self.run(warm_up, seconds, rest), self.kind.figure
        if self.pids:
            yield name(CPU), 1e6 * found["cpu_s"] / found["measured_records"], "µs"
            yield name(COMPILING), found["compiling"], "%"
            yield name("resident memory"), found["resident_mb"], "MB"
        if self.kind.rate:  # otherwise the latency is that of the client's own queue
            yield name("acknowledgement, p50"), found["ack_p50"], "ms"
            yield name(ACK_P99), found["ack_p99"], "ms"
        if self.kind.groups:
            yield name(END_TO_END_P99), found["end_to_end_p99"], "ms"
        yield name("throughput"), found["per_second"], "records/s"
        yield name("mean batch"), found["batch_bytes"], "B"
        yield name("CPU of the client"), found["client"], "% of a core"
        yield name(STOLEN), found["stolen"], "%"
        if "written_bytes" not in found:
            return
        if isinstance(self.load.cluster, Rookery) and found["plain_bytes"] < SORTED_BYTES_MIN:
            raise LoadError(f"the load {self.kind.name} is too short for its records to be sorted: raise SECONDS")
        yield name(WRITTEN), found["written_bytes"] / REPLICAS / found["plain_bytes"], ""
        yield name(CPU_AFTER), 1e6 * found["cpu_s_after"] / found["records"], "µs"
