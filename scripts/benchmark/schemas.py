"""The schema registry: lookups, loading, failover, and the cost of validation."""

import contextlib
import http.client
import json
import random
import statistics
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from clusters import LoadError, Rookery
from exactly_once import Figure, create, run
from loads import Loads

SCHEMAS = 100_000
ROUNDS = 5
LOOKUP = "schemas: lookup by id among 100,000, p99"
LOAD = "schemas: load of 100,000 by a restarted node"
FAILOVER = "schemas: registration after kill -9 of the writer, slowest"
ID_COST = "schemas: produce CPU with id validation, against none"
LIMITS = {LOOKUP: 2, LOAD: 2, FAILOVER: 1, ID_COST: 1.05}
SPEEDS = {kind: f"schemas: payload validation per core, {kind}" for kind in ("AVRO", "PROTOBUF", "JSON")}

TEXTS = {f"text{n}": f"value number {n} of this order" for n in range(10)}
NUMBERS = {f"number{n}": 7**n for n in range(10)}


def schema(kind: str, name: str = "Order") -> dict[str, str]:
    """Ten strings and ten integers."""
    integer = {"AVRO": "long", "PROTOBUF": "int64", "JSON": "integer"}[kind]
    types = dict.fromkeys(TEXTS, "string") | dict.fromkeys(NUMBERS, integer)
    if kind == "PROTOBUF":
        fields = " ".join(f"{of} {field} = {n};" for n, (field, of) in enumerate(types.items(), 1))
        return {"schemaType": kind, "schema": f'syntax = "proto3"; message {name} {{ {fields} }}'}
    avro = {"type": "record", "name": name, "fields": [{"name": field, "type": of} for field, of in types.items()]}
    plain = {"type": "object", "properties": {field: {"type": of} for field, of in types.items()}, "required": [*types]}
    return {"schemaType": kind, "schema": json.dumps(avro if kind == "AVRO" else plain, separators=(",", ":"))}


class Node:
    def __init__(self, number: int) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", Rookery.http_port + number - 1, timeout=60)

    def call(self, path: str, body: object = None) -> Any:
        data = json.dumps(body).encode() if body else None
        self.connection.request("POST" if body else "GET", path, data, {"Content-Type": "application/json"})
        response = self.connection.getresponse()
        content = json.load(response)
        if response.status != 200:
            raise LoadError(f"{path}: {content}")
        return content

    def seconds(self, path: str, body: object = None) -> float:
        start = time.monotonic()
        self.call(path, body)
        return time.monotonic() - start


def load_seconds(cluster: Rookery, number: int) -> float:
    """From the start of the process until it serves the last id."""
    start = time.monotonic()
    with subprocess.Popen(cluster.shell("up").replace("{}", str(number)), shell=True, stdout=subprocess.DEVNULL):
        while time.monotonic() < start + 60:
            with contextlib.suppress(OSError, LoadError):
                Node(number).call(f"/schemas/ids/{SCHEMAS}")
                return time.monotonic() - start
            time.sleep(0.02)
    raise LoadError(f"node {number} has not loaded its schemas")


def registry(load: Loads, kills: int) -> Iterator[Figure]:
    node = Node(1)
    for first in range(1, SCHEMAS, 500):
        ids = range(first, first + 500)
        batch = [{"subject": f"s{n // 10}", "version": n % 10 + 1, "id": n, **schema("AVRO", f"R{n}")} for n in ids]
        node.call("/admin/v1/schemas/import", {"schemas": batch})
    yield "schemas: state of 100,000", node.call("/admin/v1/schemas")["bytes"] / 1e6, "MB"
    lookups = [node.seconds(f"/schemas/ids/{random.randint(1, SCHEMAS)}") for _ in range(20_000)]
    yield LOOKUP, 1000 * statistics.quantiles(lookups, n=100)[-1], "ms"

    gaps, loads = [], []
    for kill in range(kills):
        writer = Node(1).call("/admin/v1/schemas")["leader"]
        start = time.monotonic()
        load.cluster.run("signal", writer, "KILL")
        Node(writer % 3 + 1).call(f"/subjects/kill{kill}/versions", schema("AVRO", f"Kill{kill}"))
        gaps.append(time.monotonic() - start)
        loads.append(load_seconds(load.cluster, writer))
        load.cluster.until_disks_rest()
    yield FAILOVER, max(gaps), "s"
    yield LOAD, statistics.median(loads), "s"


def sample(load: Loads, kind: str) -> Path:
    """A file with one encoded value."""
    topic = create(load, 1)
    Node(1).call(f"/subjects/{topic}-value/versions", schema(kind))
    target = topic, f"--bootstrap={load.cluster.bootstrap}"
    command = [load.rookery, "produce", *target, f"--schema={topic}-value", f"--http=127.0.0.1:{Rookery.http_port}"]
    subprocess.run(command, input=json.dumps(TEXTS | NUMBERS).encode(), check=True, capture_output=True)
    line = subprocess.check_output([load.rookery, "consume", *target, "--from-beginning", "--exit-at-end"])
    file = Path(load.cluster.folder).parent / "value"
    file.write_bytes(line.removesuffix(b"\n"))
    return file


def produce_cost(load: Loads, kind: str, value: Path, config: str, megabytes: float) -> float:
    """CPU seconds of all brokers for a GB."""
    topic, size = create(load, 3, "--config", config), value.stat().st_size
    Node(1).call(f"/subjects/{topic}-value/versions", schema(kind))
    flags = {"value_file": value, "record_bytes": size, "records": int(megabytes * 1e6 / size)}
    return run(load, "produce", topic=topic, pids=",".join(map(str, load.cluster.pids())), **flags)["cpu_s_per_gb"]


def validation(load: Loads, megabytes: float) -> Iterator[Figure]:
    """The settings take turns, and each figure is the median of the rounds."""
    ids = "confluent.value.schema.validation"
    configs = f"{ids}=false", f"{ids}=true", "rookery.schema.validation.payload=enforce"
    ratios = []
    for kind, figure in SPEEDS.items():
        value = sample(load, kind)
        rounds = [[produce_cost(load, kind, value, c, megabytes / ROUNDS) for c in configs] for _ in range(ROUNDS)]
        ratios += [with_ids / plain for plain, with_ids, _ in rounds]
        yield figure, 1000 / statistics.median(with_payloads - plain for plain, _, with_payloads in rounds), "MB/s"
    yield ID_COST, statistics.median(ratios), ""


def suite(load: Loads, megabytes: float, kills: int) -> Iterator[Figure]:
    yield from registry(load, kills)
    yield from validation(load, megabytes)
