"""What the tests share. `run` sets the environment variables."""

import json
import os
import sys
import time
import urllib.request
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer

BINARY = Path(sys.prefix) / "bin/rookery"
CHECKOUT = Path(os.environ["CHECKOUT"])
SECONDS = 60


def wait_until(condition):
    deadline = time.monotonic() + SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.02)
    return result


def skip(needed):
    (pytest.fail if os.environ.get("TEST_NO_SKIP") else pytest.skip)(f"needs {needed}")


def processes(directory):
    """The command lines, by pid, of the other processes whose TMPDIR is in `directory`."""
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        try:
            variables = (process / "environ").read_bytes()
            if int(process.name) != os.getpid() and f"TMPDIR={directory}".encode() in variables:
                found[int(process.name)] = (process / "cmdline").read_text().replace("\0", " ")
        except OSError:
            continue
    return found


def leftovers(directory):
    return [*processes(directory).values(), *directory.iterdir()]


def http(url, body=None, timeout=SECONDS):
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"content-type": "application/json"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=timeout) as response:
        return json.load(response) if "json" in response.headers["content-type"] else response.read().decode()


def configs(node, broker_id=1):
    cluster_id = http(f"{node.http}/v3/clusters")["data"][0]["cluster_id"]
    described = http(f"{node.http}/v3/clusters/{cluster_id}/brokers/{broker_id}/configs")["data"]
    return {config["name"]: config["value"] for config in described}


def produce(bootstrap, topic, values):
    """Returns once all values are acknowledged."""
    errors = []
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    for value in values:
        producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(SECONDS)
    assert errors == [None] * len(values)


def consume(bootstrap, topic, count, group="readers"):
    """Reads `count` values in a group, and commits their offsets."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest"})
    try:
        consumer.subscribe([topic])
        records = consumer.consume(count, SECONDS)
        assert [record.error() for record in records] == [None] * count
        consumer.commit(asynchronous=False)
        return [record.value().decode() for record in records]
    finally:
        consumer.close()
