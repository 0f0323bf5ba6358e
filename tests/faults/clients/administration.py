"""The long-lived consumers of the administration workload on librdkafka; see ../src/administration/.

They avoid two defects of the library, which docs/clients.md lists. Neither sets client.rack. The
recreated topic has a consumer of its own, which is replaced when it cannot follow that topic.
"""

import argparse
import json
import threading
import time
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, TopicPartition
from exactly_once import ExactlyOnce, number

REFRESH_SECONDS = 2
# A notice can lag behind the consumer's own metadata for a moment.
EPOCH_AHEAD_SECONDS = 5


class Reader:
    """One consumer, which records its deliveries and its statistics."""

    def __init__(self, options: argparse.Namespace, config: dict, name: str) -> None:
        self.journal, self.name = options.journal, name
        self.topics: dict = {}
        own = {"client.id": name, "group.id": options.admin_prefix + name}
        self.consumer = Consumer({**config, **own, "statistics.interval.ms": 400, "stats_cb": self.on_statistics})

    def on_statistics(self, text: str) -> None:
        statistics = json.loads(text)
        self.topics = statistics["topics"]
        total = sum(broker["req"].get("Fetch", 0) for broker in statistics["brokers"].values())
        self.journal.write("administration", statistics["ts"] * 1000, event="fetches", consumer=self.name, total=total)

    def poll(self) -> None:
        rows: dict[tuple[str, int], list[tuple[int, int]]] = {}
        for message in self.consumer.consume(500, 0.25):
            if error := message.error():
                self.journal.write("trouble", error=f"{error.name()}: {self.name}: {error.str()}")
            else:
                row = (message.offset(), number(message.value()))
                rows.setdefault((message.topic(), message.partition()), []).append(row)
        for (topic, p), found in rows.items():
            self.journal.write("administration", event="delivery", consumer=self.name, topic=topic, p=p, rows=found)

    def refresh_metadata(self) -> None:
        """Finds new partitions before topic.metadata.refresh.interval.ms has passed."""
        try:
            self.consumer.list_topics(timeout=1)
        except KafkaException as error:
            self.journal.write("trouble", error=f"{error.args[0].name()}: {self.name}: listing topics")

    def is_ahead(self, topic: str, epochs: list[int]) -> bool:
        """Whether it holds a higher leader epoch than the cluster, which it then never gives up."""
        known = self.topics.get(topic, {}).get("partitions", {})
        return any(known.get(str(p), {}).get("leader_epoch", -1) > epoch for p, epoch in enumerate(epochs))


class Administration:
    def __init__(self, options: argparse.Namespace, config: dict, stop: threading.Event) -> None:
        self.options, self.config, self.stop = options, config, stop

    def run(self) -> None:
        tasks = [(self.subscribe, "librdkafka-classic"), (self.assign, "librdkafka-assigned")]
        threads = [threading.Thread(target=ExactlyOnce.run_or_exit, args=task) for task in tasks]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    def notice(self, topic: str) -> tuple[str, list[int]]:
        """The topic's id and the leader epoch of each partition."""
        path = Path(self.options.notices, topic)
        topic_id, *epochs = path.read_text().split() if path.exists() else [""]
        return topic_id, [int(epoch) for epoch in epochs]

    def subscribe(self, name: str) -> None:
        topics = [self.options.admin_prefix + topic for topic in ("purged", "expiring")]
        reader = Reader(self.options, self.config, name)
        reader.consumer.subscribe(topics)
        refreshed = time.monotonic()
        while not self.stop.is_set():
            reader.poll()
            if time.monotonic() - refreshed > REFRESH_SECONDS:
                refreshed = time.monotonic()
                if len(reader.consumer.assignment()) < sum(len(self.notice(topic)[1]) for topic in topics):
                    reader.refresh_metadata()
        reader.consumer.close()

    def assign(self, name: str) -> None:
        config = {**self.config, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        while not self.stop.is_set():
            reader = Reader(self.options, config, name)
            self.follow_incarnation(reader, self.options.admin_prefix + "recreated")
            reader.consumer.close()

    def follow_incarnation(self, reader: Reader, topic: str) -> None:
        first_id, _ = self.notice(topic)
        assigned = 0
        refreshed = last_in_step = time.monotonic()
        while not self.stop.is_set() and time.monotonic() - last_in_step < EPOCH_AHEAD_SECONDS:
            topic_id, epochs = self.notice(topic)
            if topic_id != first_id:
                return
            if len(epochs) > assigned:
                reader.consumer.incremental_assign([TopicPartition(topic, p, 0) for p in range(assigned, len(epochs))])
                assigned = len(epochs)
            reader.poll()
            if not reader.is_ahead(topic, epochs):
                last_in_step = time.monotonic()
            if time.monotonic() - refreshed > REFRESH_SECONDS:
                refreshed = time.monotonic()
                partitions = reader.topics.get(topic, {}).get("partitions", {})
                if any(partition["unknown"] for partition in partitions.values()):
                    reader.refresh_metadata()
