"""Reproduces four defects of librdkafka on any cluster of three brokers, including Apache Kafka.

    defects.py duplicate|send-offsets|close|recreated|regrown BOOTSTRAP ID=PID... [--control]

The brokers must run on this host: `duplicate` pauses one for a moment, and `send-offsets` stops one.
--control leaves out the step that triggers the defect. The exit code is 0 if the defect shows, and 3 if not.

librdkafka 2.16.0 shows all four on Kafka 4.3.1, and all but `recreated` on Rookery.

duplicate     A batch is written, but its request times out. Before the retry, another partition refuses a batch with
              INVALID_TIMESTAMP. The producer raises its epoch, and the retry is written again. A fault test fails with
              `duplicate`, and the producer's .err file logs the epoch bump. Both brokers check timestamps before
              sequence numbers, so they also refuse the retry of a written batch whose timestamp has become invalid.
send-offsets  The group's cached coordinator leaves the metadata, and send_offsets_to_transaction blocks beyond its
              timeout (librdkafka issues 5456 and 5511). A fault test reports that, and restarts the pipeline.
close         A topic is deleted while its assigned partitions wait for the group's offsets. close leaves the group,
              and blocks in rd_kafka_destroy (compare issue 4362). A fault test reports that if the group is empty.
recreated     The group's leader computes an assignment while a topic is deleted, or recreated with fewer partitions
              (`regrown`). The topic regains its size, and the leader sees no change. Rookery starts a rebalance.
"""

import argparse
import os
import signal
import sys
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import suppress

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic

TIMEOUT = 60  # seconds: of each step that must succeed
HANG = 30  # seconds after which a call counts as hung
DAY_MS = 86_400_000


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        with suppress(KafkaException):
            if condition():
                return
        time.sleep(0.1)
    raise TimeoutError("the cluster did not reach the state that the next step needs")


def hangs(call: Callable[[], object]) -> bool:
    thread = threading.Thread(target=call, daemon=True)
    thread.start()
    thread.join(HANG)
    return thread.is_alive()


class Cluster:
    def __init__(self, options: argparse.Namespace) -> None:
        self.config = {"bootstrap.servers": options.bootstrap, "log_level": 0}
        self.pids = {int(broker): int(pid) for broker, pid in (pair.split("=") for pair in options.brokers)}
        self.is_control: bool = options.control
        self.admin = AdminClient(self.config)

    def create_topic(self, leaders: list[int]) -> str:
        """Partition N has one replica, on leaders[N]."""
        name = f"defect-{uuid.uuid4().hex[:8]}"
        topic = NewTopic(name, len(leaders), replica_assignment=[[leader] for leader in leaders])
        self.admin.create_topics([topic])[name].result(TIMEOUT)
        producer = Producer(self.config)
        for partition in range(len(leaders)):
            producer.produce(name, "first", partition=partition)
        wait_until(lambda: not producer.flush(1))
        return name

    def transaction(self, topic: str, consumer: Consumer, transactional_id: str) -> Producer:
        """Returns a producer whose open transaction holds an offset of the consumer's group."""
        config = {"transactional.id": transactional_id, "transaction.timeout.ms": 5 * TIMEOUT * 1000}
        producer = Producer({**self.config, **config})
        producer.init_transactions(TIMEOUT)
        producer.begin_transaction()
        producer.send_offsets_to_transaction([TopicPartition(topic, 0, 0)], consumer.consumer_group_metadata(), TIMEOUT)
        return producer


def duplicate(cluster: Cluster) -> bool:
    """A batch is written but not acknowledged. Before its retry, another partition refuses a timestamp."""
    paused, other, *_ = cluster.pids
    topic = cluster.create_topic([paused, other])
    config = {"enable.idempotence": True, "socket.timeout.ms": 2000}
    config |= {"retry.backoff.ms": 10_000, "retry.backoff.max.ms": 10_000}
    producer = Producer({**cluster.config, **config})

    def report(error: KafkaError | None, message: Message) -> None:
        print(f"partition {message.partition()}: {error.name() if error else f'offset {message.offset()}'}")

    for partition in 0, 1:
        producer.produce(topic, "connect", partition=partition)
    wait_until(lambda: not producer.flush(1))
    os.kill(cluster.pids[paused], signal.SIGSTOP)
    try:
        producer.produce(topic, "once", partition=0, on_delivery=report)
        producer.poll(5)
    finally:
        os.kill(cluster.pids[paused], signal.SIGCONT)
    timestamp = int(time.time() * 1000) + (0 if cluster.is_control else DAY_MS)
    producer.produce(topic, "other", partition=1, timestamp=timestamp, on_delivery=report)
    wait_until(lambda: not producer.flush(1))

    consumer = Consumer({**cluster.config, "group.id": topic})
    _, end = consumer.get_watermark_offsets(TopicPartition(topic, 0), TIMEOUT)
    consumer.assign([TopicPartition(topic, 0, 0)])
    values = [message.value() for message in consumer.consume(end, TIMEOUT)]
    print(f"partition 0 has {values}")
    return values.count(b"once") > 1


def send_offsets(cluster: Cluster) -> bool:
    """The group's cached coordinator leaves the metadata, and no other connection changes afterwards."""
    topic = cluster.create_topic(list(cluster.pids))
    consumer = Consumer({**cluster.config, "group.id": topic})
    producer = cluster.transaction(topic, consumer, topic)
    producer.commit_transaction(TIMEOUT)

    def coordinator() -> int:
        return int(cluster.admin.describe_consumer_groups([topic], request_timeout=5)[topic].result().coordinator.id)

    stopped = coordinator()
    if not cluster.is_control:
        os.kill(cluster.pids[stopped], signal.SIGTERM)
        wait_until(lambda: stopped not in producer.list_topics(timeout=2).brokers)
        wait_until(lambda: coordinator() != stopped)
        print(f"the group's coordinator has moved from broker {stopped} to {coordinator()}")
    # The records open every connection that the producer needs.
    producer.begin_transaction()
    for partition, leader in enumerate(cluster.pids):
        if leader != stopped:
            producer.produce(topic, "connect", partition=partition)
    wait_until(lambda: not producer.flush(1))

    def send() -> None:
        try:
            producer.send_offsets_to_transaction([TopicPartition(topic, 0, 1)], consumer.consumer_group_metadata(), 5)
        except KafkaException as error:
            print(error)

    return hangs(send)


def close(cluster: Cluster) -> bool:
    """A topic is deleted while its assigned partitions wait for the group's offsets."""
    kept = cluster.create_topic(list(cluster.pids))
    deleted = cluster.create_topic(list(cluster.pids) * 10)
    config = {"topic.metadata.refresh.interval.ms": 500, "topic.metadata.propagation.max.ms": 0}
    consumer = Consumer({**cluster.config, **config, "group.id": kept})
    # OffsetFetch is retried for as long as this is open, so no partition starts.
    producer = cluster.transaction(kept, consumer, kept)
    consumer.subscribe([kept, deleted])

    def assigned_topics() -> set[str]:
        consumer.poll(0.1)
        return {partition.topic for partition in consumer.assignment()}

    wait_until(lambda: assigned_topics() == {kept, deleted})
    if not cluster.is_control:
        cluster.admin.delete_topics([deleted])[deleted].result(TIMEOUT)
        wait_until(lambda: assigned_topics() == {kept})
    is_hung = hangs(consumer.close)
    group = cluster.admin.describe_consumer_groups([kept])[kept].result(TIMEOUT)
    print(f"the group has {len(group.members)} members")
    producer.abort_transaction(TIMEOUT)
    return is_hung


def recreated(cluster: Cluster, interim_size: int = 0) -> bool:
    """The group's leader computes an assignment while a topic is deleted or smaller. The topic regains its size."""
    kept, topic = (cluster.create_topic(list(cluster.pids)) for _ in range(2))
    size = len(cluster.pids)
    config = {**cluster.config, "group.id": kept, "heartbeat.interval.ms": 500}
    leader, other = Consumer(config), Consumer(config)
    # A failed fetch would show the deletion to the leader in time.
    leader.subscribe([kept, topic], on_assign=lambda consumer, partitions: consumer.pause(partitions))

    def is_assigned(partition_count: int) -> bool:
        other.poll(0)
        leader.poll(0.1)
        topics = [partition.topic for partition in leader.assignment()]
        return kept in topics and topics.count(topic) == partition_count

    wait_until(lambda: is_assigned(size))
    time.sleep(3)
    cluster.admin.delete_topics([topic])[topic].result(TIMEOUT)
    if interim_size:
        cluster.admin.create_topics([NewTopic(topic, interim_size, 1)])[topic].result(TIMEOUT)
    if not cluster.is_control:
        other.subscribe([kept])
        wait_until(lambda: is_assigned(interim_size))
    if interim_size:
        cluster.admin.create_partitions([NewPartitions(topic, size)])[topic].result(TIMEOUT)
    else:
        cluster.admin.create_topics([NewTopic(topic, size, 1)])[topic].result(TIMEOUT)
    time.sleep(2)
    return hangs(lambda: wait_until(lambda: leader.list_topics(timeout=5) and is_assigned(size)))


def main() -> None:
    cases: dict[str, Callable[[Cluster], bool]] = {
        "duplicate": duplicate,
        "send-offsets": send_offsets,
        "close": close,
        "recreated": recreated,
        "regrown": lambda cluster: recreated(cluster, interim_size=1),
    }
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("case", choices=cases)
    parser.add_argument("bootstrap")
    parser.add_argument("brokers", nargs=3, metavar="ID=PID")
    parser.add_argument("--control", action="store_true")
    options = parser.parse_args()
    is_reproduced = cases[options.case](Cluster(options))
    print(f"{options.case}: {'reproduced' if is_reproduced else 'not reproduced'}")
    sys.stdout.flush()
    os._exit(0 if is_reproduced else 3)  # A hung client would block a normal exit.


if __name__ == "__main__":
    main()
