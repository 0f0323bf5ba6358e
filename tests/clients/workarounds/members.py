"""Running consumers of Java and librdkafka, with one interface.

A member has a mode: `read`, `commit` (all processed offsets, after each poll) or `close`. Java also
has `rejoin` (whenever it has partitions) and `hang` (it stops polling).

Members.java reads `NAME MODE TOPIC,... CONFIG=VALUE...` to start a member, and `NAME MODE` to
change it. It prints `NAME EVENT VALUE`; see `Member.record_event`.
"""

import threading
from collections.abc import Callable

from checks import expect, wait_for
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from exactly_once.program import Program

PATIENCE = 90  # seconds
Config = dict[str, object]


class Member:
    def __init__(self, name: str) -> None:
        self.name = name  # also its client id
        self.mode = ""
        self.partitions = 0
        self.revocations = 0
        self.values: set[str] = set()
        self.commits: list[str] = []  # "ok", or the name of an error
        self.errors: list[str] = []

    def set_mode(self, mode: str) -> None:
        self.mode = mode

    def record_event(self, event: str, value: str | int) -> None:
        match event:
            case "assigned":
                self.partitions += int(value)
            case "revoked":
                self.partitions -= int(value)
                self.revocations += 1
            case "read":
                self.values.add(str(value))
            case "commit":
                self.commits.append(str(value))
            case _:
                self.errors.append(str(value))

    def until(self, what: str, condition: Callable[[], object]) -> None:
        wait_for(PATIENCE, f"{self.name}: {what}", lambda: self.errors or condition())
        expect(not self.errors, f"{self.name}: {self.errors}")

    def await_partitions(self, count: int) -> None:
        self.until(f"{count} partitions", lambda: self.partitions == count)

    def await_value(self, value: str) -> None:
        self.until(f"the record {value}", lambda: value in self.values)

    def next_commits(self, count: int) -> list[str]:
        known = len(self.commits)
        self.until(f"{count} more commits", lambda: len(self.commits) >= known + count)
        return self.commits[known:]

    def await_commit(self) -> None:
        known = len(self.commits)
        self.until("a successful commit", lambda: "ok" in self.commits[known:])


class Jvm(Program):
    def __init__(self, *command: str) -> None:
        self.members: dict[str, Member] = {}
        self.sending = threading.Lock()
        super().__init__(*command)

    def send(self, line: str) -> None:
        with self.sending:
            super().send(line)

    def collect(self) -> None:
        for line in self.process.stdout:
            name, event, value = line.rstrip("\n").split(" ", 2)
            self.members[name].record_event(event, value)


class JavaMember(Member):
    def __init__(self, jvm: Jvm, name: str, mode: str, topics: list[str], config: Config) -> None:
        super().__init__(name)
        self.jvm = jvm
        jvm.members[name] = self
        jvm.send(" ".join([name, mode, ",".join(topics), *(f"{key}={value}" for key, value in config.items())]))

    def set_mode(self, mode: str) -> None:
        self.jvm.send(f"{self.name} {mode}")


class LibrdkafkaMember(Member):
    def __init__(self, name: str, mode: str, topics: list[str], config: Config) -> None:
        super().__init__(name)
        self.mode = mode
        threading.Thread(target=self.run, args=(topics, config), daemon=True).start()

    def committed(self, error: KafkaError | None, partitions: list[TopicPartition]) -> None:
        error = error or next((partition.error for partition in partitions if partition.error), None)
        self.record_event("commit", error.name() if error else "ok")

    def run(self, topics: list[str], config: Config) -> None:
        consumer = Consumer({**config, "log_level": 0, "on_commit": self.committed})
        consumer.subscribe(
            topics,
            on_assign=lambda _, partitions: self.record_event("assigned", len(partitions)),
            on_revoke=lambda _, partitions: self.record_event("revoked", len(partitions)),
        )
        processed = {}
        try:
            while self.mode != "close":
                record = consumer.poll(0.2)
                if record is not None and not record.error():
                    processed[record.topic(), record.partition()] = record.offset() + 1
                    self.record_event("read", record.value().decode())
                if self.mode == "commit" and processed:
                    consumer.commit(offsets=[TopicPartition(*key, offset) for key, offset in processed.items()])
        except KafkaException as error:
            self.record_event("error", str(error))
        consumer.close()
