"""Share groups as Kafka defines them (KIP-932, KIP-1206 and KIP-1222)."""

import time

from checks import CODECS, Failure, expect, wait_for
from exactly_once import cluster, compaction
from exactly_once.program import PATIENCE

from .fixture import (
    DELIVERY_LIMIT,
    LOCK,
    LONG_LOCK_SECONDS,
    OFFSET_RESET,
    Queue,
    configure_group,
    expect_not_before,
    expect_once,
    numbers,
    producer,
    work,
)

LOCK_SECONDS = 4


def implicit(queue: Queue) -> None:
    """Each codec has its own partition, so the consumer has a session with every broker."""
    queue.create(partitions=len(CODECS))
    values = []
    for partition, codec in enumerate(CODECS):
        writer = producer(codec)
        for number in range(50):
            values.append(f"{codec * 10}-{number}")
            writer.produce(queue.topic, values[-1], "key", partition)
        expect(writer.flush(PATIENCE) == 0, f"{codec}: no acknowledgement")
    consumer = queue.consumer("implicit", "batch_optimized")
    expect_once(work([consumer], len(values), None), values)
    expect(not consumer.poll(), "more records than were sent")  # Accepts the previous poll.
    queue.expect_finished()


def explicit(queue: Queue) -> None:
    queue.create({DELIVERY_LIMIT: 3})
    queue.send("accepted", "released", "rejected")
    consumer = queue.consumer()
    consumer.expect("accepted", "released", "rejected")
    consumer.acknowledge("accept", "release", "reject")
    for attempt in 2, 3:
        consumer.expect("released", attempt=attempt)
        consumer.acknowledge("release")
    queue.expect_finished()


def one_partition(queue: Queue) -> None:
    """Three consumers hold records at once. One closes without acknowledging."""
    queue.create()
    first, second, third = (queue.consumer() for _ in range(3))
    for consumer, value in (first, "a"), (second, "b"), (third, "c"):
        queue.send(value)
        consumer.expect(value)
    third.acknowledge("accept")
    first.acknowledge("accept")
    second.close()
    closed_at = time.time()
    expect(first.expect("b", attempt=2) < closed_at + LONG_LOCK_SECONDS / 2, "the lock outlived its consumer")
    first.acknowledge("accept")
    queue.expect_finished()


def lock_expiry(queue: Queue) -> None:
    queue.create({LOCK: LOCK_SECONDS * 1000})
    slow = queue.consumer()
    queue.send("joined")
    slow.expect("joined")
    slow.acknowledge("accept")
    sent_at = time.time()
    queue.send("a")
    slow.expect("a")
    other = queue.consumer()
    expect_not_before(other.expect("a", attempt=2), sent_at + LOCK_SECONDS)
    try:
        slow.acknowledge("reject")
    except Failure as error:
        expect("INVALID_RECORD_STATE" in str(error), str(error))
    else:
        raise Failure("an acknowledgement with an expired lock was confirmed")
    other.acknowledge("accept")
    queue.expect_finished()


def renew(queue: Queue) -> None:
    queue.create({LOCK: LOCK_SECONDS * 1000})
    queue.send("a")
    holder = queue.consumer()
    received_at = holder.expect("a")
    other = queue.consumer()
    while time.time() < received_at + LOCK_SECONDS + 1:
        holder.acknowledge("renew")
        expect(not other.poll(), "a renewed record went to another consumer")
    holder.acknowledge("accept")
    queue.expect_finished()


def acquire_modes(queue: Queue) -> None:
    queue.create()
    queue.send(*numbers(10))
    strict = queue.consumer(max_records=4)
    for values in numbers(4), numbers(4, 8), numbers(8, 10):
        strict.expect(*values)
        strict.acknowledge(*["accept"] * len(values))
    strict.close()
    queue.send(*numbers(10, 20))
    queue.send(*numbers(20, 30))
    queue.consumer(acquire="batch_optimized", max_records=4).expect(*numbers(10, 20))


def latest(queue: Queue) -> None:
    queue.create({OFFSET_RESET: "latest"})
    queue.send("old")
    consumer = queue.consumer()

    def receives() -> bool:
        queue.send("new")
        values = [delivery.value for delivery in consumer.poll()]
        expect("old" not in values, "received a record from before the group existed")
        return bool(values)

    wait_for(PATIENCE, "a new record", receives)


def read_committed(queue: Queue) -> None:
    queue.create({"share.isolation.level": "read_committed"})
    writer = cluster.transactional_producer(queue.topic)

    def begin(value: str) -> None:
        writer.begin_transaction()
        cluster.write(writer, queue.topic, [(value, value)])

    begin("aborted")
    writer.abort_transaction(PATIENCE)
    queue.send("before")
    begin("committed")
    queue.send("after")
    consumer = queue.consumer()
    consumer.expect("before")
    consumer.acknowledge("accept")
    expect(not consumer.poll(), "received a record above the last stable offset")
    writer.commit_transaction(PATIENCE)
    expect_once(work([consumer], 2), ["committed", "after"])
    queue.expect_finished()


def compacted(queue: Queue) -> None:
    configure_group(queue.group, {OFFSET_RESET: "earliest"})
    expected = [(row.offset, 1, row.key, row.value) for row in compaction.compacted_rows()]
    queue.topic = compaction.TOPIC
    found = [(d.offset, d.attempt, d.key, d.value) for d in work([queue.consumer()], len(expected))]
    expect(found == expected, f"received {found}")


CHECKS = {
    "share-implicit": implicit,
    "share-explicit": explicit,
    "share-one-partition": one_partition,
    "share-lock-expiry": lock_expiry,
    "share-latest": latest,
    "share-read-committed": read_committed,
    "share-compacted": compacted,
}
# These need version 2 of ShareFetch, which librdkafka lacks.
VERSION_2_CHECKS = {"share-renew": renew, "share-acquire-modes": acquire_modes}
