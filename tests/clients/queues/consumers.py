"""Controls the share consumers of a client library, which all run in its `share CLIENT_ID` program.

The program reads lines of `ID COMMAND` from stdin. It runs each consumer ID in its own thread, and
responds with `ID ok [RESULT...]` or `ID error MESSAGE`. The commands are:

- `open GROUP TOPIC implicit|explicit batch_optimized|record_limit MAX_RECORDS`. librdkafka has only
  `batch_optimized`. franz-go has no acknowledgement mode, and prefetches with `batch_optimized`.
- `poll MILLISECONDS` returns `OFFSET:DELIVERY_COUNT:KEY:VALUE` for each record. After an empty
  poll, the consumer may still acquire records in the background.
- `ack accept|release|reject|renew...` has one word for each record of the last poll, and waits for
  the broker's confirmation. Renewed records need another `ack`.
- `close`.
"""

import queue
import time
import uuid
from typing import NamedTuple

from checks import Failure, expect
from exactly_once.program import PATIENCE, Program


class Delivery(NamedTuple):
    offset: int
    attempt: int
    key: str
    value: str
    received_at: float  # Unix time


class Library(Program):
    def __init__(self, *command: str) -> None:
        self.responses: dict[str, queue.Queue[list[str]]] = {}
        super().__init__(*command)

    def collect(self) -> None:
        for line in self.process.stdout:
            consumer, *response = line.split()
            self.responses[consumer].put(response)
        for responses in list(self.responses.values()):
            responses.put(["error", f"exit status {self.process.wait()}"])

    def call(self, consumer: str, *command: object) -> list[str]:
        responses = self.responses.setdefault(consumer, queue.Queue())
        # One write to the binary stream, which is thread-safe.
        self.process.stdin.buffer.write(f"{consumer} {' '.join(map(str, command))}\n".encode())
        self.process.stdin.buffer.flush()
        try:
            status, *result = responses.get(timeout=PATIENCE)
        except queue.Empty:
            raise Failure(f"{command[0]}: no response within {PATIENCE} s") from None
        expect(status == "ok", f"{command[0]}: {' '.join(result)}")
        return result


class Consumer:
    def __init__(self, library: Library, *settings: object) -> None:
        self.library = library
        self.id = uuid.uuid4().hex
        self.is_open = True
        library.call(self.id, "open", *settings)

    def poll(self, milliseconds: int = 200) -> list[Delivery]:
        records = [word.split(":") for word in self.library.call(self.id, "poll", milliseconds)]
        return [Delivery(int(offset), int(attempt), key, value, time.time()) for offset, attempt, key, value in records]

    def receive(self) -> list[Delivery]:
        """Polls for long: if a poll starts as a response arrives, the Java client prefetches."""
        deadline = time.monotonic() + PATIENCE
        while not (deliveries := self.poll(PATIENCE * 1000 // 2)):
            expect(time.monotonic() < deadline, f"no record within {PATIENCE} s")
        return deliveries

    def expect(self, *values: str, attempt: int = 1) -> float:
        """The next records are exactly these. Returns the time of their receipt."""
        found = self.receive()
        matches = [(d.value, d.attempt) for d in found] == [(value, attempt) for value in values]
        expect(matches, f"expected delivery {attempt} of {values}, received {found}")
        return found[0].received_at

    def acknowledge(self, *kinds: str) -> None:
        self.library.call(self.id, "ack", *kinds)

    def close(self) -> None:
        if self.is_open:
            self.is_open = False
            self.library.call(self.id, "close")
