"""A topic and a share group for one check."""

import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Self

from checks import expect
from confluent import BASE, admin
from confluent_kafka import Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
from exactly_once import cluster
from exactly_once.program import PATIENCE

from .consumers import Consumer, Delivery, Library

LOCK = "share.record.lock.duration.ms"
DELIVERY_LIMIT = "share.delivery.count.limit"
OFFSET_RESET = "share.auto.offset.reset"
LONG_LOCK_SECONDS = 60
# Brokers round times to milliseconds.
ROUNDING = 0.002


def configure_group(group: str, config: dict[str, object]) -> None:
    operation = AlterConfigOpType.SET
    entries = [ConfigEntry(name, str(value), incremental_operation=operation) for name, value in config.items()]
    resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=entries)
    admin.incremental_alter_configs([resource])[resource].result(PATIENCE)


def producer(codec: str = "none") -> Producer:
    """Sends one batch per flush."""
    return Producer({**BASE, "enable.idempotence": True, "linger.ms": 10_000, "compression.type": codec})


def numbers(*bounds: int) -> list[str]:
    return [str(number) for number in range(*bounds)]


def expect_once(deliveries: list[Delivery], values: Iterable[str]) -> None:
    found = sorted((d.value, d.attempt) for d in deliveries)
    expect(found == sorted((value, 1) for value in values), f"{len(found)} deliveries: {found}")


def expect_not_before(received_at: float, due: float) -> None:
    expect(received_at >= due - ROUNDING, f"delivered {due - received_at:.3f} s early")


def work(
    consumers: list[Consumer], count: int, decide: Callable[[Delivery], str] | None = lambda _: "accept"
) -> list[Delivery]:
    """Runs the consumers concurrently for `count` deliveries. `decide` is None in implicit mode."""
    deliveries: list[Delivery] = []
    deadline = time.monotonic() + PATIENCE

    def run(consumer: Consumer) -> None:
        while len(deliveries) < count and time.monotonic() < deadline:
            polled = consumer.poll()
            deliveries.extend(polled)
            if polled and decide:
                consumer.acknowledge(*map(decide, polled))

    with ThreadPoolExecutor(len(consumers)) as pool:
        list(pool.map(run, consumers))
    expect(len(deliveries) == count, f"{len(deliveries)} deliveries instead of {count}, the last: {deliveries[-5:]}")
    return deliveries


class Queue:
    def __init__(self, library: Library, topic: str, group: str | None = None) -> None:
        self.library = library
        self.topic = topic
        self.group = group or topic
        self.consumers: list[Consumer] = []
        self.producer = producer()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close_consumers()

    def create(self, group_config: dict[str, object] | None = None, partitions: int = 1, **topic: object) -> None:
        # In this order, a broker that knows the topic also knows the group's configs.
        configure_group(self.group, {OFFSET_RESET: "earliest", LOCK: LONG_LOCK_SECONDS * 1000, **(group_config or {})})
        cluster.create(self.topic, partitions, **topic)

    def send(self, *values: str, **more: object) -> None:
        """Writes one batch. Each record's key equals its value."""
        cluster.write(self.producer, self.topic, [(value, value) for value in values], **more)

    def consumer(self, mode: str = "explicit", acquire: str = "record_limit", max_records: int = 500) -> Consumer:
        self.consumers.append(Consumer(self.library, self.group, self.topic, mode, acquire, max_records))
        return self.consumers[-1]

    def close_consumers(self) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(Consumer.close, self.consumers))

    def expect_finished(self) -> None:
        """With all locks released, an unfinished record would be delivered before a new one."""
        self.close_consumers()
        self.send("last")
        self.consumer().expect("last")
