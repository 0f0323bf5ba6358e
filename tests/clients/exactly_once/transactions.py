"""Steps a library's `copy` program through commit, abort, fencing and a crash."""

import re
from contextlib import ExitStack

from checks import check, expect, wait_for
from confluent import BASE
from confluent_kafka import Producer

from . import cluster
from .program import PATIENCE, Program, Row

INPUTS = 20
PARTITIONS = 3
# How the libraries report PRODUCER_FENCED and INVALID_PRODUCER_EPOCH.
FENCED = re.compile(r"^error .*(fence[ds]|old epoch|invalid.?producer.?epoch)", re.IGNORECASE)


class Scenario:
    """Each step continues from the previous one, and ends with a transaction open."""

    def __init__(self, client: str, command: list[str], programs: ExitStack) -> None:
        self.name = f"{client}-txn"
        self.input, self.output = f"{self.name}-in", f"{self.name}-out"
        self.command, self.programs = command, programs

    def start(self, *arguments: str) -> Program:
        return self.programs.enter_context(Program(*self.command, *arguments))

    def end_transaction(self, decision: str, next_input: int) -> None:
        self.copier.send(decision)
        self.copier.expect_line(f"open {next_input}")

    def expect_output(self, inputs: list[int], isolation: str = "read_committed") -> list[Row]:
        """Every output partition holds exactly the results of these inputs."""
        rows = cluster.read(self.output, PARTITIONS, isolation)
        for partition in range(PARTITIONS):
            found = [(row.key, row.value) for row in rows if row.partition == partition]
            expected = [(str(n), f"VALUE-{n}") for n in inputs]
            expect(found == expected, f"{isolation}, partition {partition}: {found}, expected inputs {inputs}")
        return rows

    def expect_offset(self, expected: int) -> None:
        found = cluster.committed_offset(self.name, self.input)
        expect(found == expected, f"committed offset {found}, expected {expected}")

    def commit(self) -> None:
        cluster.create(self.input, 1)
        cluster.create(self.output, PARTITIONS)
        self.copier, self.reader = self.start("copy", self.name), self.start("read", self.output)
        # An extra record: once its transaction is open, the last real one is complete.
        records = [(str(n), f"value-{n}") for n in range(INPUTS + 1)]
        cluster.write(Producer({**BASE, "enable.idempotence": True}), self.input, records)
        self.copier.expect_line("open 0")
        self.expect_output([])
        self.end_transaction("commit", 1)
        self.reader.expect_rows(self.expect_output([0]))

    def abort(self) -> None:
        self.end_transaction("abort", 1)
        self.expect_output([0, 1, 1], "read_uncommitted")
        self.expect_output([0])

    def offsets(self) -> None:
        # Offset 2 was aborted once, and is now pending.
        self.expect_offset(1)
        self.end_transaction("commit", 2)
        self.expect_offset(2)

    def read_committed(self) -> None:
        """The reader was at the end of the log while the aborted transaction was open."""
        with self.reader:
            self.reader.expect_rows([row for row in self.expect_output([0, 1]) if row.key == "1"])

    def fencing(self) -> None:
        cluster.transactional_producer(self.name)
        self.copier.send("commit")
        line = self.copier.line("an error")
        expect(FENCED.match(line), f"the fenced producer printed {line!r}")
        self.copier = self.start("copy", self.name)
        self.copier.expect_line("open 2")
        self.expect_output([0, 1])

    def kill(self) -> None:
        """Kills the program and its transaction coordinator while a transaction is open."""
        middle = INPUTS // 2
        for n in range(2, middle):
            self.end_transaction("commit", n + 1)
        cluster.await_recovery()
        victim = cluster.coordinator(self.name)
        self.copier.kill()
        cluster.kill_node(victim)
        try:
            wait_for(PATIENCE, "new leaders", lambda: not cluster.leads_any(victim))
            self.copier = self.start("copy", self.name)
            self.copier.expect_line(f"open {middle}")
            for n in range(middle, INPUTS):
                self.end_transaction("commit", n + 1)
            self.reader = self.start("read", self.output)
            self.reader.expect_rows(self.expect_output(list(range(INPUTS))))
            self.expect_offset(INPUTS)
            cluster.transactional_producer(self.name)  # Leaves no transaction open for later checks.
        finally:
            cluster.start_node(victim)
        cluster.await_recovery()


def check_all(client: str, command: list[str]) -> None:
    with ExitStack() as programs:
        scenario = Scenario(client, command, programs)
        _ = (
            check("txn-commit", scenario.commit)
            and check("txn-abort", scenario.abort)
            and check("txn-offsets", scenario.offsets)
            and check("txn-read-committed", scenario.read_committed)
            and check("txn-fencing", scenario.fencing)
            and check("txn-kill", scenario.kill)
        )
