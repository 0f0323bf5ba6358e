"""Kills Flink together with a broker, restores the job, and compares the output of its sink.

java/flink/FlinkJob.java describes the job. Each check kills it twice, with transactions open:

| restored from | the snapshot's transactions | Flink then |
|---|---|---|
| a checkpoint | are committed | repeats the commit, and aborts the later ones |
| a savepoint | are open, as after a crash just before the commit | commits them, and aborts the later ones |
"""

import signal
from collections import Counter
from collections.abc import Callable
from contextlib import closing, suppress

from checks import Failure, expect, wait_for
from confluent import BASE
from confluent_kafka import Producer

from . import cluster
from .program import PATIENCE, Program

PARTITIONS = 3
KEYS = 20
START_SECONDS = 3 * PATIENCE
RECORDS_PER_STEP = 200


class Job:
    def __init__(self, command: list[str], name: str) -> None:
        self.name = name
        self.command = [*command, name]
        self.totals: Counter[str] = Counter()
        self.expected: cluster.Records = []
        self.committed = 0  # A prefix of `expected`.
        self.snapshots = 0
        cluster.create(f"{name}-in", 1)
        cluster.create(f"{name}-out", PARTITIONS)
        self.program = Program(*self.command)

    def close(self) -> None:
        self.program.kill()

    def output(self, isolation: str = "read_committed") -> cluster.Records:
        if self.program.process.poll() == 1:
            raise Failure(self.program.line("the job's error"))
        return [(row.key, row.value) for row in cluster.read(f"{self.name}-out", PARTITIONS, isolation)]

    def feed(self) -> None:
        """Writes more input, and waits until its results are in open transactions."""
        records = []
        for amount in range(1, RECORDS_PER_STEP + 1):
            key = f"key-{amount % KEYS}"
            self.totals[key] += amount
            records.append((key, f"{key} {amount}"))
            self.expected.append((key, str(self.totals[key])))
        cluster.write(Producer({**BASE, "enable.idempotence": True}), f"{self.name}-in", records)
        wait_for(PATIENCE, "uncommitted output", lambda: set(self.output("read_uncommitted")) >= set(self.expected))

    def expect_committed(self) -> None:
        """Each record once, and in order for each key."""
        with suppress(Failure):  # The comparison says more.
            wait_for(PATIENCE, "the commit", lambda: len(self.output()) >= self.committed)
        found = sorted(self.output(), key=lambda record: record[0])
        expected = sorted(self.expected[: self.committed], key=lambda record: record[0])
        wrong = next((pair for pair in zip(found, expected) if pair[0] != pair[1]), None)
        expect(found == expected, f"read {len(found)} of {len(expected)} records; first difference: {wrong}")

    def snapshot(self, kind: str) -> str:
        """Processes more input, and returns the URI of a checkpoint or savepoint that covers it."""
        self.feed()
        self.program.send(kind)
        uri = self.program.line(kind)
        expect(uri.startswith("file:"), uri)
        self.snapshots += 1
        if kind == "checkpoint":
            self.committed = len(self.expected)
        self.expect_committed()
        return uri

    def crash_and_restore(self, kind: str, while_down: Callable[[str], None] | None) -> None:
        """The broker that dies coordinates a transaction of the snapshot, and stays down meanwhile."""
        uri = self.snapshot(kind)
        covered = len(self.expected)
        self.feed()
        cluster.await_recovery()
        node = cluster.coordinator(f"{self.name}-0-{self.snapshots}")
        self.program.kill()
        cluster.kill_node(node)
        try:
            expect(self.program.process.returncode == -signal.SIGKILL, "the job ended before it was killed")
            self.expect_committed()
            if while_down:
                wait_for(PATIENCE, "the failover", lambda: not cluster.leads_any(node))
                while_down(self.name)
            self.program = Program(*self.command, uri)
            self.program.expect_line(f"restored {uri}", START_SECONDS)
            self.committed = covered
            self.expect_committed()
            self.snapshot("checkpoint")
        finally:
            cluster.start_node(node)


def check_recovery(command: list[str], name: str, while_down: Callable[[str], None] | None = None) -> None:
    with closing(Job(command, name)) as job:
        job.program.expect_line("started", START_SECONDS)
        job.crash_and_restore("checkpoint", while_down)
        job.crash_and_restore("savepoint", while_down)
        aborted = len(job.output("read_uncommitted")) - len(job.expected)
        expect(aborted == 2 * RECORDS_PER_STEP, f"the kills left {aborted} aborted records")
