"""A mirror and MirrorMaker 2 copy the same topics from one Rookery node to a cluster of three."""

import contextlib
import os
import signal
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from clusters import Rookery
from exactly_once import Figure, create, run
from loads import Loads
from processes import cpu_seconds

Pause = Callable[[], contextlib.AbstractContextManager[None]]

PARTITIONS = 12
TIMEOUT_SECONDS = 600
SPEEDUP = "mirror: first copy against MirrorMaker 2"
CPU = "mirror: receiving CPU against MirrorMaker 2"
LAG = "lag at 10 MB/s, p99"
PROMOTION = "mirror: promotion of 1,000 partitions"
LATENCY = "mirror: another topic's p99 during a throttled copy, against before and after"
LIMITS = {CPU: 0.25, f"mirror: {LAG}": 100, PROMOTION: 2, LATENCY: 1.5}
MIRROR_MAKER = """
clusters=old,new
old->new.enabled=true
old->new.topics=bench-source.*
tasks.max=2
plugin.discovery=service_load
emit.heartbeats.enabled=false
sync.topic.acls.enabled=false
replication.factor=3
replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
offset-syncs.topic.location=target
new.producer.batch.size=524288
new.producer.linger.ms=5
"""


class Source(Rookery):
    http_port = Rookery.http_port + 10

    def command(self, verb: str, *args: object) -> tuple[list[str], dict[str, str]]:
        command, environment = super().command(verb, *args)
        return command, {**environment, "NODES": "1", "KAFKA_PORT": str(int(environment["KAFKA_PORT"]) + 10)}


class Suite:
    def __init__(self, source: Loads, target: Loads, megabytes: float, seconds: int) -> None:
        self.source, self.target, self.seconds = source, target, seconds
        self.records = int(megabytes * 1e6 / 1024)

    def mirror(self, *args: str) -> None:
        command = [self.target.rookery, "mirror", *args, "--http", f"127.0.0.1:{Rookery.http_port}"]
        subprocess.run(command, check=True, capture_output=True, timeout=TIMEOUT_SECONDS)

    def create_mirror(self, name: str, *args: str) -> None:
        self.mirror("create", name, "--source", self.source.cluster.bootstrap, *args)

    def topic(self, partitions: int) -> str:
        name: str = self.source.topic()
        self.source.command("topic", "create", name, "--partitions", partitions)
        return name

    def fill(self, topic: str, records: int) -> None:
        self.source.bench("produce", topic, "--records", records, "--record-bytes", 1024)

    def copied(self, topic: str, records: int) -> None:
        run(self.target, "await-records", topic=topic, records=records, duration=f"{TIMEOUT_SECONDS}s")

    def copy_costs(self, topic: str, pids: list[int], paused: Pause) -> tuple[float, float]:
        """The median MB/s and CPU seconds per GB of three backlogs, after two that warm up."""
        rates, costs = [], []
        for backlog in range(1, 6):
            with paused():
                self.fill(topic, self.records)
                start, before = time.monotonic(), cpu_seconds(*pids)
            self.copied(topic, backlog * self.records)
            rates.append(self.records * 1024 / 1e6 / (time.monotonic() - start))
            costs.append((cpu_seconds(*pids) - before) * 1e9 / (self.records * 1024))
        return statistics.median(rates[2:]), statistics.median(costs[2:])

    def lag(self, topic: str) -> float:
        flags = {"rate": 10_000, "warm_up": "5s", "duration": f"{self.seconds}s", "pids": self.source.cluster.pids()[0]}
        return run(self.source, "small-latency", topic=topic, read_from=self.target.cluster.bootstrap, **flags)["p99"]

    def with_mirror_maker(self) -> tuple[float, float, float]:
        bulk, live = self.topic(PARTITIONS), self.topic(1)
        config = Path(self.source.cluster.folder).parent / "mm2.properties"
        servers = {"old": self.source.cluster.bootstrap, "new": self.target.cluster.bootstrap}
        config.write_text(MIRROR_MAKER + "".join(f"{name}.bootstrap.servers={at}\n" for name, at in servers.items()))
        folder = subprocess.check_output(["tests/clients/setup", "connect"], text=True).strip()
        java = ["java", "-Xmx1G", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{folder}/libs/*"]
        command = [*java, "org.apache.kafka.connect.mirror.MirrorMaker", str(config), "--clusters", "new"]
        with subprocess.Popen(command, start_new_session=True) as process:

            @contextlib.contextmanager
            def paused() -> Iterator[None]:
                process.send_signal(signal.SIGSTOP)
                yield
                process.send_signal(signal.SIGCONT)

            try:
                self.copied(bulk, 0)
                return *self.copy_costs(bulk, [process.pid, *self.target.cluster.pids()], paused), self.lag(live)
            finally:
                process.kill()

    def with_mirror(self) -> tuple[float, float, float]:
        bulk, live = self.topic(PARTITIONS), self.topic(1)
        self.create_mirror("copy", "--topics", f"{bulk}|{live}")

        @contextlib.contextmanager
        def paused() -> Iterator[None]:
            self.mirror("pause", "copy")
            yield
            self.mirror("resume", "copy")

        self.copied(bulk, 0)
        return *self.copy_costs(bulk, self.target.cluster.pids(), paused), self.lag(live)

    def throttled(self) -> Iterator[Figure]:
        """Each broker copies 10 MB/s."""
        other, bulk = create(self.target, 3), self.topic(PARTITIONS)
        records = 30_000 * (self.seconds + 3)
        self.fill(bulk, records)

        def p99() -> float:
            timing = "--rate", 1000, "--warm-up", "1s", "--duration", f"{self.seconds}s"
            return float(self.target.bench("produce", other, *timing)["produced"]["ack_ms"]["p99"])

        self.source.cluster.until_disks_rest()
        before = p99()
        self.create_mirror("throttled", "--topics", bulk, "--throttle", "10MB")
        during = p99()
        self.copied(bulk, records)
        self.target.cluster.until_disks_rest()
        after = p99()
        for when, latency in ("before", before), ("during", during), ("after", after):
            yield f"mirror: another topic's p99 {when} a throttled copy", latency, "ms"
        yield LATENCY, during / statistics.mean([before, after]), ""

    def promotion(self) -> Iterator[Figure]:
        topic = self.topic(1000)
        self.fill(topic, 100_000)
        self.source.command("group", "reset", "readers", topic, "--to", "latest")
        self.create_mirror("wide", "--topics", topic)
        self.mirror("status", "wide", "--wait")
        start = time.monotonic()
        self.mirror("promote", "wide")
        yield PROMOTION, time.monotonic() - start, "s"


def suite(binary: str, cluster: Rookery, megabytes: float, seconds: int) -> Iterator[Figure]:
    @contextlib.contextmanager
    def fresh() -> Iterator[Suite]:
        source = Source(os.path.join(os.path.dirname(cluster.folder), "source"), {})
        try:
            source.start()
            cluster.start(CONFIG=f"mirror.sources={source.bootstrap}")
            yield Suite(Loads(binary, source, "source", []), Loads(binary, cluster, "target", []), megabytes, seconds)
        finally:
            cluster.clean()
            source.clean()

    # These come first, because a disk can be slow after the large copies are deleted.
    for part in Suite.throttled, Suite.promotion:
        with fresh() as clusters:
            yield from part(clusters)
    found = []
    for name, measure in ("mirror", Suite.with_mirror), ("MirrorMaker 2", Suite.with_mirror_maker):
        with fresh() as clusters:
            rate, cost, lag = measure(clusters)
        found.append((rate, cost))
        yield f"{name}: first copy", rate, "MB/s"
        yield f"{name}: receiving CPU", cost, "s/GB"
        yield f"{name}: {LAG}", lag, "ms"
    yield SPEEDUP, found[0][0] / found[1][0], ""
    yield CPU, found[0][1] / found[1][1], ""
