"""The `share` program of confluent-kafka; see queues/consumers.py."""

import sys
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

from checks import BASE
from confluent_kafka import AcknowledgeType, KafkaException, Message, ShareConsumer


def show(message: Message) -> str:
    if message.error():
        raise KafkaException(message.error())
    value = message.value() or b"NULL"
    return f"{message.offset()}:{message.delivery_count()}:{message.key().decode()}:{value.decode()}"


class Member:
    def __init__(self, client_id: str) -> None:
        self.config = {**BASE, "client.id": client_id}
        self.thread = ThreadPoolExecutor(1)

    def execute(self, command: list[str]) -> str:
        match command:
            case ["open", group, topic, mode, _, max_records]:
                config = {"group.id": group, "share.acknowledgement.mode": mode, "max.poll.records": max_records}
                self.consumer = ShareConsumer(self.config | config)
                self.consumer.subscribe([topic])
            case ["poll", milliseconds]:
                self.held = self.consumer.poll(int(milliseconds) / 1000)
                return " ".join(map(show, self.held))
            case ["ack", *kinds]:
                for message, kind in zip(self.held, kinds, strict=True):
                    self.consumer.acknowledge(message, AcknowledgeType[kind.upper()])
                for error in self.consumer.commit_sync().values():
                    if error:
                        raise error
            case ["close"]:
                self.consumer.close()
            case _:
                raise ValueError(command)
        return ""

    def respond(self, name: str, command: list[str]) -> None:
        try:
            response = f"ok {self.execute(command)}"
        except Exception as error:  # noqa: BLE001 (the check reports it)
            response = f"error {error!r}"
        sys.stdout.buffer.write(f"{name} {response}\n".encode())
        sys.stdout.buffer.flush()


def serve(client_id: str) -> None:
    members: dict[str, Member] = defaultdict(lambda: Member(client_id))
    for line in sys.stdin:
        name, *command = line.split()
        members[name].thread.submit(members[name].respond, name, command)
