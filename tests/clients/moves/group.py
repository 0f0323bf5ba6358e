"""A running application: a topic, its producer, and a group of two `member` programs.

`member NAME` reads the topic NAME in the group NAME until it is killed. Its environment has:

- MEMBER: its client id. If STATIC is not empty, also its instance id.
- PROTOCOL: `eager`, `cooperative`, or `consumer` for KIP-848.
- COMMITS: `auto`; `sync` after each record; or `transaction`, one per record, which also writes to
  `NAME-out` with the transactional id `NAME-MEMBER`.

It prints `MEMBER PARTITION OFFSET` for each record, and `MEMBER error MESSAGE` for an error that it
survives, such as a refused commit. A record with the value `poison` fails: the program does not
commit it, and has the library deliver it again. After it prints a record with the value `slow`, it
waits for the end of stdin before it commits. franz-go aborts its first transaction after a
rebalance and reads the record again, so it also prints `MEMBER aborted PARTITION OFFSET`.

Both members append to one file. So the file has their records in order, and is complete whenever
it is read.
"""

import json
import os
import re
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import NamedTuple, Self

from checks import BASE, BOOTSTRAP, expect, wait_for
from confluent import admin
from confluent_kafka import Consumer, Producer, TopicPartition
from exactly_once import cluster
from exactly_once.program import PATIENCE

from .commits import CommitLog
from .variants import Variant

MEMBERS = ["a", "b"]
PARTITIONS = range(4)
# The producer writes to every partition in each round. A backlog would prolong the checks, so at
# BACKLOG rounds ahead of the group it slows down, but less so during a command.
ROUND_SECONDS, COMMAND_ROUND_SECONDS, SLOW_ROUND_SECONDS, BACKLOG = 0.1, 0.5, 2, 4
DELIVERY = re.compile(r"^(\w) (\d+) (\d+)\n", re.MULTILINE)
ABORT = re.compile(r"^\w aborted (\d+) (\d+)\n", re.MULTILINE)


class Delivery(NamedTuple):
    member: str
    partition: int
    offset: int


class Outcome(NamedTuple):
    """Of a `rookery group` command."""

    status: int
    progress: dict[str, str]  # by client id
    text: str
    seconds: float
    deliveries: int  # how many records the group had received when the command ended


def kcat_command(variant: Variant, name: str, member: str) -> list[str]:
    """kcat prints and commits automatically. It knows no poison or slow records."""
    config = {
        "client.id": member,
        "partition.assignment.strategy": "range" if variant.protocol == "eager" else "cooperative-sticky",
        "auto.offset.reset": "earliest",
        "auto.commit.interval.ms": 500,
        "heartbeat.interval.ms": 500,
        **({"group.instance.id": member} if variant.is_static else {}),
    }
    options = [f"-X{key}={value}" for key, value in config.items()]
    return ["stdbuf", "-oL", "kcat", "-b", BOOTSTRAP, "-q", "-f", f"{member} %p %o\n", *options, "-G", name, name]


class Group:
    def __init__(self, command: list[str], variant: Variant, commit_log: CommitLog) -> None:
        self.command = command
        self.variant = variant
        self.name = f"{variant.client}-moves-{variant}"
        self.topics = [self.name] + [f"{self.name}-out"] * (variant.commits == "transaction")
        self.commits = commit_log.of(self.name)
        self.log = Path(os.environ["SCRATCH"], f"{self.name}.deliveries")
        self.members: dict[str, subprocess.Popen[bytes]] = {}
        self.end = 0  # the end offset of every partition
        self.is_operating = False  # whether a command runs
        self.wanted_end = 0  # how far the producer writes even if the group does not read
        self.values: dict[int, str] = {}  # of partition 0's special records, by offset
        self.stopped = threading.Event()
        self.producer = threading.Thread(target=self.produce)

    def __enter__(self) -> Self:
        self.log.write_text("")
        for topic in self.topics:
            cluster.create(topic, len(PARTITIONS) if topic == self.name else 1)
        self.producer.start()
        self.members = {member: self.start(member) for member in MEMBERS}
        return self

    def __exit__(self, *_: object) -> None:
        self.stopped.set()
        self.producer.join()
        for member, process in self.members.items():
            process.kill()
            process.wait()
            if self.variant.commits == "transaction":
                cluster.transactional_producer(f"{self.name}-{member}")  # Aborts its open transaction.
        for deletion in admin.delete_topics(self.topics).values():
            deletion.result(PATIENCE)

    def start(self, member: str) -> subprocess.Popen[bytes]:
        client, protocol, commits, is_static = self.variant
        settings = {"MEMBER": member, "PROTOCOL": protocol, "COMMITS": commits, "STATIC": "1" if is_static else ""}
        line = kcat_command(self.variant, self.name, member) if client == "kcat" else [*self.command, "member", self.name]
        with self.log.open("a") as log:
            return subprocess.Popen(line, env=os.environ | settings, stdin=subprocess.PIPE, stdout=log, stderr=log)

    def produce(self) -> None:
        producer = Producer({**BASE, "enable.idempotence": True})
        written_at = 0.0
        while not self.stopped.wait(ROUND_SECONDS):
            is_ahead = self.end >= max(self.wanted_end, min(self.positions()) + BACKLOG)
            due = written_at + (COMMAND_ROUND_SECONDS if self.is_operating else SLOW_ROUND_SECONDS)
            if is_ahead and time.monotonic() < due:
                continue
            for partition in PARTITIONS:
                value = self.values.get(self.end) if partition == 0 else None
                producer.produce(self.name, value or "record", partition=partition)
            producer.flush(PATIENCE)
            self.end, written_at = self.end + 1, time.monotonic()

    def write(self, rounds: int) -> None:
        """Has the producer write these rounds to a group that does not read, a quarter of a second apart."""
        for _ in range(rounds):
            self.wanted_end = self.end + 1
            time.sleep(0.25)
            self.wait("the producer continues", lambda: self.end >= self.wanted_end)

    def plant(self, value: str) -> int:
        """Has the producer write this value to partition 0 soon, and returns its offset."""
        offset = self.end + 2  # The round of `end` may have begun.
        self.values[offset] = value
        return offset

    def release(self, *members: str) -> None:
        """Lets these members finish their current and every later slow record."""
        for member in members:
            self.members[member].stdin.close()

    def deliveries(self) -> list[Delivery]:
        return [Delivery(member, int(p), int(offset)) for member, p, offset in DELIVERY.findall(self.log.read_text())]

    def positions(self) -> list[int]:
        """For each partition, the offset after the latest delivery."""
        latest = {delivery.partition: delivery.offset for delivery in self.deliveries()}
        return [latest.get(partition, -1) + 1 for partition in PARTITIONS]

    def committed(self) -> list[int]:
        """For each partition, the latest commit that has been read from the log."""
        latest = dict(self.commits[:])
        return [latest.get(partition, -1) for partition in PARTITIONS]

    def fetch_committed(self) -> list[int]:
        """Unlike `committed`, leaves out the offsets of aborted transactions."""
        with closing(Consumer({**BASE, "group.id": self.name, "enable.auto.commit": False})) as consumer:
            found = consumer.committed([TopicPartition(self.name, partition) for partition in PARTITIONS], PATIENCE)
        return [committed.offset for committed in sorted(found, key=lambda committed: committed.partition)]

    def fetch_members(self) -> list[str]:
        """The client ids of the members."""
        described = admin.describe_consumer_groups([self.name])[self.name].result(PATIENCE)
        return [member.client_id for member in described.members]

    def aborts(self) -> list[tuple[int, int]]:
        """The partition and offset of each record whose transaction the library aborted."""
        return [(int(partition), int(offset)) for partition, offset in ABORT.findall(self.log.read_text())]

    def is_shared(self) -> bool:
        """Whether each member has received the latest records of half of the partitions."""
        owners = {delivery.partition: delivery.member for delivery in self.deliveries()}
        return sorted(owners.values()) == sorted(MEMBERS * (len(PARTITIONS) // len(MEMBERS)))

    def wait(self, what: str, condition: Callable[[], bool]) -> None:
        def holds() -> bool:
            for member, process in self.members.items():
                expect(process.poll() is None, f"member {member} ended with status {process.returncode}")
            return condition()

        wait_for(PATIENCE, what, holds)

    def run(self, verb: str, *arguments: str) -> Outcome:
        line = [os.environ["ROOKERY"], "group", verb, self.name, *arguments]
        self.note("rookery", *line[1:])
        began = time.monotonic()
        options = ["--yes", "--output", "json", "--bootstrap", BOOTSTRAP]
        self.is_operating = True
        ran = subprocess.run(line + options, check=False, capture_output=True, text=True, timeout=3 * PATIENCE)
        self.is_operating = False
        seconds, deliveries = time.monotonic() - began, len(self.deliveries())
        members = json.loads(ran.stdout)["members"] if ran.stdout else []
        progress = {member["client_id"]: member["progress"] for member in members if member["progress"] != "left"}
        text = f"exit status {ran.returncode}, {progress}"
        if ran.returncode != 0:
            text += f": {ran.stderr[-400:]!r}"
        self.note(text)
        return Outcome(ran.returncode, progress, text, seconds, deliveries)

    def note(self, *words: object) -> None:
        with self.log.open("a") as log:
            print("#", *words, file=log)

    def print_log(self) -> None:
        """Prints the latest commands and errors, and the records between them as ranges."""
        lines, runs = [], {}
        for line in [*self.log.read_text().splitlines(keepends=True), "end"]:
            if delivery := DELIVERY.match(line):
                member, partition, offset = delivery.groups()
                runs.setdefault(f"{member} read {partition}:", []).append(int(offset))
            else:
                lines += [f"{reader} {ranges(offsets)}" for reader, offsets in runs.items()] + [line.strip()[:300]]
                runs = {}
        print("".join(f"{self.variant}: {line}\n" for line in lines[-25:]), end="", flush=True)


def ranges(offsets: list[int]) -> str:
    """For example, `5-9 3-4`."""
    runs: list[list[int]] = []
    for offset in offsets:
        if runs and offset == runs[-1][-1] + 1:
            runs[-1].append(offset)
        else:
            runs.append([offset])
    return " ".join(f"{run[0]}-{run[-1]}" if run[1:] else str(run[0]) for run in runs)
