"""Shows the effect of the transaction and compaction configs, on a node of its own."""

import time
from collections.abc import Callable

from checks import check, expect, wait_for
from confluent import error_of
from confluent_kafka import Producer
from effects import HOUR, Own
from kafka import KafkaAdminClient
from kafka.errors import KafkaError
from kafka.protocol.admin import DescribeConfigsRequest, DescribeTransactionsRequest
from kafka.protocol.metadata import FindCoordinatorRequest
from kafka.record import MemoryRecords

from .program import PATIENCE

TIMEOUT_MAX_MS = 5000
SETTINGS = {
    "log.cleaner.backoff.ms": 100,
    "log.retention.check.interval.ms": 200,
    "transaction.max.timeout.ms": TIMEOUT_MAX_MS,
    "transactional.id.expiration.ms": 3000,
    "transaction.state.log.num.partitions": 2,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
}
COMPACT = {"cleanup.policy": "compact"}
EAGER = {**COMPACT, "segment.ms": 1, "min.cleanable.dirty.ratio": 0}
SEVERAL_PASSES = 4  # seconds
TRANSACTIONAL_ID_NOT_FOUND = 105


class Node(Own):
    def is_stored(self, topic: str, offset: int) -> bool:
        response = self.fetch(topic, offset).responses[0].partitions[0]
        expect(response.error_code in (0, 1), f"Fetch: {response}")  # 1: below the log start
        batches = iter(MemoryRecords(response.records or b"").next_batch, None)
        return any(record.offset == offset for batch in batches for record in batch)

    def removes(self, *values: bytes | None) -> Callable[[str], bool]:
        """The first of these versions of one key is soon removed from a topic."""

        def does(topic: str) -> bool:
            offsets = [self.producer.send(topic, value, b"key", partition=0).get(PATIENCE).offset for value in values]
            self.producer.send(topic, b"the last record always stays", b"last", partition=0).get(PATIENCE)
            deadline = time.monotonic() + SEVERAL_PASSES
            while self.is_stored(topic, offsets[0]):
                if time.monotonic() > deadline:
                    return False
                time.sleep(0.1)
            return True

        return does

    def compacts(self, topic: str) -> bool:
        return self.removes(b"old", b"new")(topic)

    def keeps(self, topic: str) -> bool:
        return not self.compacts(topic)

    def compact_and_delete(self) -> None:
        self.create("both", {**EAGER, "cleanup.policy": "compact,delete"})
        wait_for(PATIENCE, "compaction", lambda: self.compacts("both"))
        expect(not self.removes(b"only")("both"), "the newest value was removed")
        self.alter("log.retention.ms", 1)
        wait_for(PATIENCE, "retention", lambda: self.removes(b"only")("both"))

    def stops_cleaning(self, setting: str, value: object) -> None:
        self.create(setting, EAGER)
        self.restart(1, {**SETTINGS, setting: value})
        wait_for(PATIENCE, "the client reconnects", lambda: self.is_reachable(setting))
        expect(self.keeps(setting), f"compacted with {setting}={value}")
        self.restart(1, SETTINGS)
        wait_for(PATIENCE, "the client reconnects", lambda: self.is_reachable(setting))
        wait_for(PATIENCE, "compaction", lambda: self.compacts(setting))

    def is_reachable(self, topic: str) -> bool:
        try:
            return self.fetch(topic).responses[0].partitions[0].error_code == 0
        except KafkaError:
            return False

    def transactional_producer(self, timeout_ms: int) -> Producer:
        config = {"transactional.id": "id", "transaction.timeout.ms": timeout_ms, "log_level": 0}
        producer = Producer({"bootstrap.servers": self.base["bootstrap_servers"][0], **config})
        producer.init_transactions(PATIENCE)
        return producer

    def transaction_timeouts(self) -> None:
        """An open transaction times out, and then its id expires."""

        def described() -> tuple[int, str]:
            coordinator = self.ask(FindCoordinatorRequest(key="id", key_type=1, max_version=3)).node_id
            found = self.ask(DescribeTransactionsRequest(transactional_ids=["id"]), coordinator).transaction_states[0]
            return found.error_code, found.transaction_state

        error = error_of(lambda: self.transactional_producer(TIMEOUT_MAX_MS + 1))
        expect(error == "INVALID_TRANSACTION_TIMEOUT", error)
        self.create("open")
        self.admin = KafkaAdminClient(**self.base)  # The old one does not know the second broker.
        producer = self.transactional_producer(TIMEOUT_MAX_MS)
        producer.begin_transaction()
        producer.produce("open", "value")
        producer.flush(PATIENCE)
        expect(described() == (0, "Ongoing"), described())
        wait_for(PATIENCE, "the timeout", lambda: described() == (0, "CompleteAbort"))
        wait_for(PATIENCE, "the expiration", lambda: described()[0] == TRANSACTIONAL_ID_NOT_FOUND)

    def transaction_topic(self) -> None:
        topic = "__transaction_state"
        replicas = [len(partition.replica_nodes) for partition in self.partitions(topic)]
        expect(replicas == [1, 1], f"replicas per partition: {replicas}")
        request = DescribeConfigsRequest(resources=[(2, topic, ["min.insync.replicas"])])
        minimum = self.ask(request).results[0].configs[0].value
        expect(minimum == "1", f"min.insync.replicas is {minimum}")


def check_all() -> None:
    node = Node(4, SETTINGS)
    check("segment-ms", node.holds, "segment.ms", "log.roll.ms", 1, node.compacts, COMPACT)
    lag = "max.compaction.lag.ms"
    check("max-compaction-lag", node.holds, lag, f"log.cleaner.{lag}", 100, node.compacts, COMPACT)
    lag = "min.compaction.lag.ms"
    check("min-compaction-lag", node.holds, lag, f"log.cleaner.{lag}", HOUR, node.keeps, EAGER)
    ratio = "min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio"
    check("dirty-ratio", node.holds, *ratio, 1, node.keeps, {**COMPACT, "segment.ms": 1})
    retention = "delete.retention.ms"
    check("delete-retention", node.holds, retention, f"log.cleaner.{retention}", 100, node.removes(None), EAGER)
    check("cleaner-enable", node.stops_cleaning, "log.cleaner.enable", "false")
    check("cleaner-backoff", node.stops_cleaning, "log.cleaner.backoff.ms", HOUR)
    check("compact-and-delete", node.compact_and_delete)
    # With a second broker, the default replication factor would give two replicas.
    node.script("up", 2, settings=SETTINGS)
    check("transaction-timeouts", node.transaction_timeouts)
    check("transaction-topic", node.transaction_topic)
    node.script("stop")
