"""Runs a program of a client library as a child process. Each library has two programs.

`read TOPIC` reads all partitions from the start with `read_committed`, until it is killed. It
prints `PARTITION OFFSET KEY VALUE` for each record, with NULL for a tombstone.
Java and librdkafka take `client.rack` from CLIENT_RACK.

`copy NAME` is a consume-transform-produce loop. NAME is its group id and its transactional id. For
each record of `NAME-in` it begins a transaction, writes the key and the upper-cased value to all
three partitions of `NAME-out`, adds the consumed offset, and prints `open KEY`. It then reads
`commit` or `abort` from stdin, so a check can act while the transaction is open. After an abort it
processes the same record again. After an error it prints `error MESSAGE` and exits.
"""

import queue
import subprocess
import threading
from typing import NamedTuple, Self

from checks import Failure, expect

PATIENCE = 60  # seconds


class Row(NamedTuple):
    partition: int
    offset: int
    key: str
    value: str


class Program:
    def __init__(self, *command: str) -> None:
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.lines: queue.Queue[str] = queue.Queue()
        threading.Thread(target=self.collect, daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def collect(self) -> None:
        for line in self.process.stdout:
            self.lines.put(line.rstrip("\n"))
        self.lines.put(f"error exit status {self.process.wait()}")

    def send(self, line: str) -> None:
        print(line, file=self.process.stdin, flush=True)

    def line(self, awaited: str, seconds: int = PATIENCE) -> str:
        try:
            return self.lines.get(timeout=seconds)
        except queue.Empty:
            raise Failure(f"{awaited}: not printed within {seconds} s") from None

    def expect_line(self, expected: str, seconds: int = PATIENCE) -> None:
        found = self.line(expected, seconds)
        expect(found == expected, f"printed {found!r}, expected {expected!r}")

    def expect_rows(self, expected: list[Row]) -> None:
        """The next lines of `read` are these records, in order within each partition."""
        lines = [" ".join(map(str, row)) for row in expected]
        while lines:
            found = self.line(lines[0])
            due = next((line for line in lines if line.split()[:1] == found.split()[:1]), lines[0])
            expect(found == due, f"read {found!r}, expected {due!r}")
            lines.remove(due)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
