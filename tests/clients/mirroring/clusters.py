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


def java(client, *arguments):
    folder = subprocess.check_output([CLIENTS / "setup", client], text=True).strip()
    options = ["-Xmx512M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Djava.io.tmpdir={SCRATCH}"]
    return ["java", *options, "-cp", f"{folder}/classes:{folder}/libs/*", *arguments]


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

    def __init__(self, name, count, settings=None):
        super().__init__(f"{name}-kafka", PORT + 10, count)
        self.settings = settings or {}
        self.processes = {}

    def __enter__(self):
        try:
            for node in self.nodes:
                self.format(node)
                self.launch(node)
            for node in self.nodes:
                self.await_start(node)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for node in list(self.processes):
            self.kill(node)

    def format(self, node):
        controller = f"127.0.0.1:{PORT + 30}"
        listeners = [f"PLAINTEXT://{self.bootstrap.split(',')[node - 1]}"]
        if node == 1:
            listeners.append(f"CONTROLLER://{controller}")
            if "ssl.keystore.location" in self.settings:
                listeners.append(f"SASL_SSL://{self.SECURE_ADDRESS}")
        settings = {
            "node.id": node,
            "process.roles": "broker,controller" if node == 1 else "broker",
            "listeners": ",".join(listeners),
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@{controller}",
            "log.dirs": self.folder / f"{node}/data",
            "default.replication.factor": len(self.nodes),
            "min.insync.replicas": min(2, len(self.nodes)),
            "group.initial.rebalance.delay.ms": 0,
            "log.cleaner.backoff.ms": 500,
            "log.cleaner.dedupe.buffer.size": 8_000_000,
        }
        for topic in "offsets.topic", "transaction.state.log", "share.coordinator.state.topic":
            settings |= {f"{topic}.replication.factor": len(self.nodes), f"{topic}.num.partitions": 3}
            settings[f"{topic}.min.isr"] = settings["min.insync.replicas"]
        file = self.folder / f"{node}/server.properties"
        file.parent.mkdir(parents=True)
        file.write_text("".join(f"{name}={value}\n" for name, value in (settings | self.settings).items()))
        command = java("kafka", "kafka.tools.StorageTool", "format", "-t", "mirroringSourceKafka0A", "-c", file)
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        expect(done.returncode == 0, f"formatting Kafka: {done.stderr[-500:]}")

    def launch(self, node):
        with open(self.folder / f"{node}/log", "w") as log:
            command = java("kafka", "kafka.Kafka", self.folder / f"{node}/server.properties")
            self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log)

    def await_start(self, node):
        def has_started():
            expect(self.processes[node].poll() is None, f"Kafka node {node} has stopped")
            return "Kafka Server started" in (self.folder / f"{node}/log").read_text()

        wait_for(PATIENCE, f"Kafka node {node} starts", has_started)

    def start(self, node):
        self.launch(node)
        self.await_start(node)

    def kill(self, node):
        process = self.processes.pop(node)
        process.kill()
        process.wait()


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
