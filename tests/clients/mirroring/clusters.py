"""A Kafka source and a Rookery destination on loopback, with the same calls to inspect both."""

import json
import os
import subprocess
import time
from contextlib import closing, suppress
from pathlib import Path

from checks import expect, wait_for
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

CLIENTS = Path(__file__).parent.parent
SCRATCH = Path(os.environ["SCRATCH"])
PORT = int(os.environ["KAFKA_PORT"])
PATIENCE = 180
JVM_OPTIONS = ["-Xmx512M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Djava.io.tmpdir={SCRATCH}"]


def java(client, *arguments):
    folder = subprocess.check_output([CLIENTS / "setup", client], text=True).strip()
    return ["java", *JVM_OPTIONS, "-cp", f"{folder}/classes:{folder}/libs/*", *arguments]


def results(futures):
    return [future.result(PATIENCE) for future in futures.values()]


class Cluster:
    def __init__(self, name, first_port, count):
        self.folder = SCRATCH / name
        self.nodes = range(1, count + 1)
        self.bootstrap = ",".join(f"127.0.0.1:{first_port + node - 1}" for node in self.nodes)
        self.client = {"bootstrap.servers": self.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500}
        self.admin = AdminClient(self.client)

    def topics(self):
        with suppress(KafkaException):
            return self.admin.list_topics(timeout=2).topics
        return {}

    def create(self, topic, partitions=1, **more):
        results(self.admin.create_topics([NewTopic(topic, partitions, **more)]))
        wait_for(PATIENCE, f"{topic} exists", lambda: topic in self.topics())

    def await_replication(self):
        def is_replicated():
            partitions = [p for topic in self.topics().values() for p in topic.partitions.values()]
            return partitions and all(len(p.isrs) == len(p.replicas) for p in partitions)

        wait_for(PATIENCE, "all replicas in sync", is_replicated)

    def producer(self, config=None):
        return Producer(self.client | {"enable.idempotence": True} | (config or {}))

    def write(self, topic, records, producer=None):
        """Writes keys and values to partition 0, and returns the errors."""
        producer = self.producer() if producer is None else producer
        errors = []
        for key, value in records:
            producer.produce(topic, value, key, 0, on_delivery=lambda e, _: errors.append(e), headers={"h": key})
        expect(producer.flush(PATIENCE) == 0, f"writing to {topic}: no acknowledgement")
        return [error for error in errors if error]

    def consumer(self, config):
        defaults = {"group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        return closing(Consumer(self.client | defaults | config))

    def read(self, topic, partitions=1, isolation="read_committed"):
        """Partition, offset, key, value, timestamp and headers of each visible record."""
        rows, ended, deadline = [], set(), time.monotonic() + PATIENCE
        config = {"enable.partition.eof": True, "fetch.wait.max.ms": 10, "isolation.level": isolation}
        with self.consumer(config) as consumer:
            consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
            while len(ended) < partitions:
                m = consumer.poll(max(0, deadline - time.monotonic()))
                expect(m is not None, f"reading {topic} stalls after {len(rows)} records")
                if m.error():
                    expect(m.error().code() == KafkaError._PARTITION_EOF, f"reading {topic}: {m.error()}")
                    ended.add(m.partition())
                else:
                    rows.append((m.partition(), m.offset(), m.key(), m.value(), m.timestamp(), m.headers()))
        return sorted(rows)

    def tool(self, name, *arguments):
        command = [CLIENTS / "kafka-tool", name, "--bootstrap-server", self.bootstrap, *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
        expect(done.returncode == 0, f"{name}: {done.stdout} {done.stderr}")
        return done.stdout


class Kafka(Cluster):
    """Node 1 is the only controller. With a key store, it also listens on SECURE_ADDRESS."""

    SECURE_ADDRESS = f"127.0.0.1:{PORT + 20}"

    def __init__(self, name, count, settings=None, listeners=()):
        super().__init__(f"{name}-kafka", PORT + 10, count)
        self.listeners = list(listeners)
        self.settings = {
            "default.replication.factor": count,
            "min.insync.replicas": min(2, count),
            "group.initial.rebalance.delay.ms": 0,
            "log.cleaner.backoff.ms": 500,
            "log.cleaner.dedupe.buffer.size": 8_000_000,
        }
        for topic in "offsets.topic", "transaction.state.log", "share.coordinator.state.topic":
            self.settings[f"{topic}.num.partitions"] = 3
        self.settings |= settings or {}
        if "ssl.keystore.location" in self.settings:
            protocol = "SASL_SSL" if "sasl.enabled.mechanisms" in self.settings else "SSL"
            self.listeners.append(f"{protocol}:{protocol}:{PORT + 20}:{PORT + 20}")

    def __enter__(self):
        try:
            self.control("start", len(self.nodes))
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.control("kill")

    def control(self, *arguments):
        config = " ".join(f"{name}={value}".replace(" ", "\\u0020") for name, value in self.settings.items())
        more = {"PEER_PORT": str(PORT + 10), "CONTROLLERS": "1", "CONFIG": config, "PEER_JVM": " ".join(JVM_OPTIONS)}
        more["LISTENERS"] = " ".join(self.listeners)
        command = [CLIENTS / "kafka-cluster", *map(str, arguments), self.folder]
        done = subprocess.run(command, env=os.environ | more, capture_output=True, text=True, check=False)
        expect(done.returncode == 0, done.stderr[-500:])

    def start(self, node):
        self.control("up", node)

    def kill(self, node):
        self.control("signal", node, "KILL")


class Rookery(Cluster):
    """Has one mirror, named `old`."""

    def __init__(self, name, count, *settings):
        super().__init__(f"{name}-rookery", PORT, count)
        self.settings = ["mirror.sources=127.0.0.1:*", "group.initial.rebalance.delay.ms=0", *settings]

    def __enter__(self):
        self.control("start")
        return self

    def __exit__(self, *_):
        self.control("stop")

    def control(self, *arguments):
        more = {"CLUSTER_DIR": self.folder, "NODES": str(len(self.nodes)), "CONFIG": " ".join(self.settings)}
        command = [CLIENTS / "../../scripts/cluster", *map(str, arguments)]
        subprocess.run(command, env=os.environ | more | {"NO_TRY": "1"}, check=True, stdout=subprocess.DEVNULL)

    def mirror(self, action, *arguments, exit_code=0):
        address = f"127.0.0.1:{os.environ['HTTP_PORT']}"
        command = ["timeout", str(PATIENCE), os.environ["ROOKERY"], "mirror", action, "old", *arguments]
        done = subprocess.run([*command, "--http", address], capture_output=True, text=True, check=False)
        printed = done.stdout + done.stderr
        expect(done.returncode == exit_code, f"mirror {action} exits with {done.returncode}: {printed[-500:]}")
        return printed if exit_code else done.stdout

    def status(self, topic):
        topics = json.loads(self.mirror("status", "--output", "json"))["topics"]
        return next(status for status in topics if status["name"] == topic)
