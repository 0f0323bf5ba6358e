"""Long-running producers and consumers of the topic `orders`, in Java and librdkafka.

Applications.java reads `NAME KIND CONFIG=VALUE...` to start one, and `NAME stop`. It prints
`NAME record VALUE` for each record that was acknowledged or read, `NAME error TEXT` and `NAME ended -`.
"""

import subprocess
import threading
import time
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from checks import expect, wait_for
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, ShareConsumer, TopicPartition

from .clusters import CLIENTS, JVM_OPTIONS, PATIENCE, SCRATCH

TOPIC = "orders"
PARTITIONS = 3
INTERVAL = 0.1


def installed(client):
    return Path(subprocess.check_output([CLIENTS / "setup", client], text=True).strip())


def compiled(name, client):
    """Returns the folder of a class that is compiled against the jars of `client`."""
    folder = SCRATCH / "classes" / name
    source = Path(__file__).with_name(f"{name}.java")
    subprocess.run(["javac", "-proc:none", "-d", folder, "-cp", f"{installed(client)}/libs/*", source], check=True)
    return folder


class Application:
    def __init__(self, name, runtime):
        self.name, self.runtime = name, runtime
        self.values, self.times, self.errors = [], [], []
        self.is_running, self.has_ended = True, False

    def report(self, event, text):
        if event == "record":
            self.times.append(time.monotonic())
            self.values.append(text)
        elif event == "error":
            self.errors.append(text)
        else:
            self.has_ended = True

    def wait(self, what, condition):
        def is_met():
            expect(not self.errors, f"{self.name} has failed: {self.errors[:2]}")
            return condition()

        wait_for(PATIENCE, f"{self.name}: {what}", is_met)

    def stop(self):
        self.is_running = False
        self.runtime.stop(self.name)
        wait_for(PATIENCE, f"{self.name} ends", lambda: self.has_ended)


class Jvm:
    def __init__(self, label, process):
        self.label, self.process, self.applications = label, process, {}
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        for line in self.process.stdout:
            name, event, text = line.rstrip("\n").split(" ", 2)
            self.applications[name].report(event, text)

    def start(self, name, kind, config):
        self.applications[name] = Application(name, self)
        print(name, kind, *(f"{key}={value}" for key, value in config.items()), file=self.process.stdin, flush=True)
        return self.applications[name]

    def stop(self, name):
        print(name, "stop", file=self.process.stdin, flush=True)


@contextmanager
def jvm(label, class_path):
    folder = SCRATCH / "applications" / label.removeprefix("java-")
    folder.mkdir(parents=True)
    command = ["java", *JVM_OPTIONS, "-cp", class_path, "Applications"]
    with open(folder / "log", "w") as log:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
    try:
        yield Jvm(label, process)
    finally:
        process.kill()
        process.wait()


class Librdkafka:
    label = "librdkafka"

    def __init__(self):
        self.threads = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for application, _ in self.threads:
            application.is_running = False
        for _, thread in self.threads:
            thread.join(10)

    def start(self, name, kind, config):
        application = Application(name, self)

        def run():
            try:
                getattr(self, kind)(application, config | {"log_level": 0})
            except (KafkaException, SystemError) as error:
                application.report("error", str(error))
            application.report("ended", "")

        thread = threading.Thread(target=run, daemon=True)
        self.threads.append((application, thread))
        thread.start()
        return application

    def stop(self, _):
        """Its thread checks `is_running`."""

    @staticmethod
    def deliver(application, error, message):
        application.report(*(("error", str(error)) if error else ("record", message.value().decode())))

    def produce(self, application, config):
        producer = Producer(config | {"on_delivery": lambda error, message: self.deliver(application, error, message)})
        for n in count():
            if not application.is_running:
                break
            producer.produce(TOPIC, f"{application.name}:{n}", application.name, n % PARTITIONS)
            time.sleep(INTERVAL)
            producer.poll(0)
        producer.flush(PATIENCE)

    def consume(self, application, config):
        with Consumer({"group.id": "unused", "enable.auto.commit": "group.id" in config} | config) as consumer:
            if "group.id" in config:
                consumer.subscribe([TOPIC])
            else:
                consumer.assign([TopicPartition(TOPIC, p, OFFSET_BEGINNING) for p in range(PARTITIONS)])
            while application.is_running:
                if (message := consumer.poll(INTERVAL)) is not None:
                    self.deliver(application, message.error(), message)

    def share(self, application, config):
        with ShareConsumer(config) as consumer:
            consumer.subscribe([TOPIC])
            while application.is_running:
                for message in consumer.poll(INTERVAL):
                    self.deliver(application, message.error(), message)
