"""Reads a compacted topic that has gaps between batches, gaps within batches, and empty batches."""

import time
from itertools import pairwise

from checks import expect, wait_for
from confluent import BASE
from confluent_kafka import Producer
from kafka.record import MemoryRecords

from . import cluster
from .program import PATIENCE, Program, Row

TOPIC = "compacted"
LAG_MS = 500
FETCH_BYTES = 1 << 20  # The libraries' default limit per partition.
CONFIG = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "max.compaction.lag.ms": str(LAG_MS)}
KEPT = "kept" * 30  # Long enough for librdkafka to compress it.
SURVIVORS = [
    *[(key, KEPT) for key in ("large-1", "plain-1", "plain-2", "gzip-1", "gzip-2", "large-2")],
    ("deleted", "NULL"),
    *[(key, "new") for key in "abc"],
    ("end", "end"),
]


def fill() -> None:
    """Each write is one batch. All records with the value `old` are superseded."""
    cluster.create(TOPIC, 1, config={**CONFIG, "max.message.bytes": str(2 * FETCH_BYTES)})
    base = {**BASE, "linger.ms": 1000, "message.max.bytes": 2 * FETCH_BYTES}
    plain, gzip = Producer(base), Producer({**base, "compression.type": "gzip"})
    idempotent = [Producer({**base, "enable.idempotence": True}) for _ in range(6)]
    old = [(key, "old") for key in ("a", "b", "c", "deleted")]

    def two_empty_batches_and_a_gap() -> None:
        """The last batch of an idempotent producer stays as an empty batch. Others disappear."""
        for producer in idempotent.pop(), idempotent.pop(), plain:
            cluster.write(producer, TOPIC, old)

    def large_batch(key: str) -> None:
        """It needs a fetch response of its own."""
        cluster.write(plain, TOPIC, [(key, KEPT)], headers={"padding": bytes(FETCH_BYTES)})

    def batch_with_gaps(producer: Producer, name: str) -> None:
        cluster.write(producer, TOPIC, [old[0], (f"{name}-1", KEPT), old[1], (f"{name}-2", KEPT), old[2]])

    # Empty batches make up a whole response, lie in the middle of one, and end one.
    two_empty_batches_and_a_gap()
    large_batch("large-1")
    batch_with_gaps(plain, "plain")
    two_empty_batches_and_a_gap()
    batch_with_gaps(gzip, "gzip")
    two_empty_batches_and_a_gap()
    large_batch("large-2")
    cluster.write(plain, TOPIC, [("deleted", None), *[(key, "new") for key in "abc"]])
    # Kafka cleans only closed segments, and closes one when a later record arrives.
    time.sleep(LAG_MS / 1000)
    cluster.write(plain, TOPIC, [("end", "end")])


def expect_gaps_and_empty_batches() -> None:
    batches = []
    with cluster.raw_client() as raw:
        while True:
            response = raw.fetch(TOPIC, batches[-1].next_offset if batches else 0).responses[0].partitions[0]
            expect(response.error_code == 0 and response.records, f"Fetch: {response}")
            batches += iter(MemoryRecords(response.records).next_batch, None)
            if batches[-1].next_offset == response.high_watermark:
                break
    shape = [(batch.base_offset, batch.last_offset, batch.records_count) for batch in batches]
    expect(any(count == 0 for _, _, count in shape), f"no empty batch: {shape}")
    expect(any(0 < count <= last - base for base, last, count in shape), f"no gap within a batch: {shape}")
    expect(any(a.next_offset < b.base_offset for a, b in pairwise(batches)), f"no gap between batches: {shape}")


def compacted_rows() -> list[Row]:
    """Creates and compacts the topic on first use."""
    is_first_client = TOPIC not in cluster.list_topics()
    if is_first_client:
        fill()
    wait_for(PATIENCE, "compaction", lambda: all(row.value != "old" for row in cluster.read(TOPIC)))
    if is_first_client:
        expect_gaps_and_empty_batches()
    rows = cluster.read(TOPIC)
    expect([(row.key, row.value) for row in rows] == SURVIVORS, f"compaction left {rows}")
    return rows


def check_read(read: list[str]) -> None:
    rows = compacted_rows()
    with Program(*read, TOPIC) as reader:
        reader.expect_rows(rows)
