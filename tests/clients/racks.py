"""Fetching from followers (KIP-392), on two nodes of their own: node 1 leads and node 2 follows.

Started by ./run as `racks.py COMMAND...`. COMMAND starts a library's `read` program, which
exactly_once/program.py describes. The nodes' metrics show which of them served the records.
"""

import os
import re
import sys
import urllib.request

from checks import check, expect, wait_for
from confluent_kafka import Producer
from effects import Own
from exactly_once.program import PATIENCE, Program, Row
from kafka.errors import KafkaConnectionError, NodeNotReadyError
from kafka.protocol.consumer import FetchRequest
from kafka.record import MemoryRecords

LEADER, FOLLOWER = 1, 2
COMMON = {
    "group.initial.rebalance.delay.ms": 0,
    "log.cleaner.backoff.ms": 100,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "min.insync.replicas": 1,
    "transaction.state.log.min.isr": 1,
}
FAR = {**COMMON, "broker.rack": "far"}
NEAR = {**COMMON, "broker.rack": "near", "process.roles": "broker"}


class Racks(Own):
    def __init__(self, command: list[str]) -> None:
        super().__init__(3, FAR, [NEAR])
        self.command = command
        self.address = f"127.0.0.1:{self.ports['KAFKA_PORT']}"
        os.environ.update(BOOTSTRAP=self.address, CLIENT_RACK="near")

    def read(self, topic: str) -> Program:
        return Program(*self.command, "read", topic)

    def write(self, topic: str, key: str, value: str) -> Row:
        sent = self.producer.send(topic, value.encode(), key.encode(), partition=0).get(PATIENCE)
        return Row(0, sent.offset, key, value)

    def served(self, topic: str, node: int) -> int:
        port = self.ports["HTTP_PORT"] + node - 1
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics?partitions=true") as response:
            metrics = response.read().decode()
        found = re.search(rf'rookery_topic_sent_records_total\{{topic="{topic}".*\}} (\d+)', metrics)
        return int(found[1]) if found else 0

    def expect_served_by(self, topic: str, node: int) -> None:
        served = {each: self.served(topic, each) for each in (LEADER, FOLLOWER)}
        expect(0 < served[node] == sum(served.values()), f"records served by each node: {served}")

    def transactions(self) -> None:
        """The follower holds back an open transaction, and reports it once it is aborted."""
        self.create("txn", placed=[[LEADER, FOLLOWER]])
        first = self.write("txn", "first", "1")
        producer = Producer({"bootstrap.servers": self.address, "transactional.id": "racks", "log_level": 0})
        producer.init_transactions(PATIENCE)
        producer.begin_transaction()
        producer.produce("txn", "2", "aborted")
        expect(producer.flush(PATIENCE) == 0, "the transactional record is not acknowledged")
        last = self.write("txn", "last", "3")
        with self.read("txn") as consumer:
            consumer.expect_rows([first])
            expect(self.served("txn", FOLLOWER) == 1, "the follower did not stop at the last stable offset")
            producer.abort_transaction(PATIENCE)
            consumer.expect_rows([last])
        self.expect_served_by("txn", FOLLOWER)

    def offsets_on_follower(self, topic: str) -> list[int]:
        partition = FetchRequest.FetchTopic.FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=1 << 20)
        topics = [FetchRequest.FetchTopic(topic=topic, partitions=[partition])]
        request = FetchRequest(replica_id=-1, max_wait_ms=0, min_bytes=0, topics=topics, rack_id="near", max_version=12)
        records = MemoryRecords(self.ask(request, FOLLOWER).responses[0].partitions[0].records or b"")
        return [record.offset for batch in iter(records.next_batch, None) for record in batch]

    def compacted(self) -> None:
        configs = {"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0}
        self.create("keys", configs, placed=[[LEADER, FOLLOWER]])
        rows = [self.write("keys", key, str(n)) for n, key in enumerate("abaac")]
        wait_for(PATIENCE, "compaction on the follower", lambda: self.offsets_on_follower("keys") == [1, 3, 4])
        with self.read("keys") as consumer:
            consumer.expect_rows([rows[1], *rows[3:]])
        self.expect_served_by("keys", FOLLOWER)

    def failover(self) -> None:
        """The consumer continues on the leader when its follower is killed."""
        self.create("failover", placed=[[LEADER, FOLLOWER]])
        first = self.write("failover", "before", "1")
        with self.read("failover") as consumer:
            consumer.expect_rows([first])
            self.expect_served_by("failover", FOLLOWER)
            self.script("signal", FOLLOWER, "KILL")
            consumer.expect_rows([self.write("failover", "after", "2")])

    def has_full_isr(self, topic: str) -> bool:
        try:
            return len(self.partitions(topic)[0].isr_nodes) == 2
        except (KafkaConnectionError, NodeNotReadyError):
            # The admin client is still backing off from both restarted nodes.
            return False

    def leader_only(self) -> None:
        self.restart(LEADER, {**FAR, "replica.selector.class": "leader"})
        self.script("up", FOLLOWER, settings=NEAR)
        wait_for(PATIENCE, "a full ISR", lambda: self.has_full_isr("failover"))
        with self.read("failover") as consumer:
            consumer.expect_rows([Row(0, 0, "before", "1")])
        self.expect_served_by("failover", LEADER)


def main() -> None:
    cluster = Racks(sys.argv[1:])
    check("rack-transactions", cluster.transactions)
    check("rack-compacted", cluster.compacted)
    check("rack-failover", cluster.failover)
    check("rack-leader-only", cluster.leader_only)
    cluster.script("stop")
    # The next client reuses the folder, and `run` checks the logs at its end.
    cluster.folder.rename(cluster.folder.with_name(f"racks-{os.getpid()}"))


if __name__ == "__main__":
    main()
