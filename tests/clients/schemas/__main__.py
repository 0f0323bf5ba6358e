"""The schema registry's clients read each other's records, from topics that validate them.

Each library is a program with two arguments: a registry's URL, and the folder of protoc's output.
It reads a JSON array of jobs, and prints one result for each. A job has `topic` and `format`, and:

    to write   `schema`, `value` and `inHeader`; the result has `data` and `header` in base64
    to read    `data` and `header`; the result is the value
"""

import base64
import json
import os
import subprocess
import sys
from pathlib import Path

from checks import BASE, BOOTSTRAP, check, expect
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

from . import avro_oracle
from .fixtures import CUSTOMER, DATA, FORMATS, ORDER, REFERENCE, order

CLIENTS = Path(__file__).parent.parent
SCRATCH = os.environ["SCRATCH"]
CA = BASE.get("ssl.ca.location")
LOGIN = f"{BASE['sasl.username']}:{BASE['sasl.password']}@" if CA else ""
URLS = [f"{'https' if CA else 'http'}://{LOGIN}127.0.0.1:{int(os.environ['HTTP_PORT']) + node}" for node in range(3)]
HEADER = "__value_schema_id"


def output(*command, stdin=""):
    done = subprocess.run(command, input=stdin, text=True, capture_output=True, timeout=60, check=False)
    expect(done.returncode == 0, f"{done.stderr[:250]} ... {done.stderr[-300:]}")
    return done.stdout.strip()


GO = output(CLIENTS / "setup", "schemas-go") + "/checks"
NODE_PATH = output(CLIENTS / "setup", "schemas-js") + "/node_modules"
if CA:
    os.environ.update(SSL_CERT_FILE=CA, NODE_EXTRA_CA_CERTS=CA)
PROGRAMS = {
    "python": [sys.executable, "-m", "schemas.serdes", URLS[0]],
    "javascript": ["env", f"NODE_PATH={NODE_PATH}", "node", CLIENTS / "node/schemas-js/serdes.js", URLS[1]],
    "go": [GO, "confluent", URLS[2]],
    "franz": [GO, "franz", URLS[0]],
}


def rookery(*args, stdin=""):
    addresses = f"ROOKERY_BOOTSTRAP={BOOTSTRAP}", f"ROOKERY_HTTP={URLS[1].replace(LOGIN, '')}"
    return output("env", *addresses, os.environ["ROOKERY"], *args, stdin=stdin)


class Topic:
    def __init__(self, kind):
        self.kind, self.name, self.values = kind, f"schemas-{kind.lower()}", []
        self.producer = Producer({**BASE, "compression.type": "lz4"})
        self.registry = SchemaRegistryClient({"url": ",".join(URLS)})
        configs = "--config=confluent.value.schema.validation=true", "--config=rookery.schema.validation.payload=enforce"
        rookery("topic", "create", self.name, "--partitions=1", *configs)
        self.registry.register_schema(REFERENCE[kind], Schema(CUSTOMER[kind], kind))

    def run(self, library, jobs):
        jobs = [{"topic": self.name, "format": self.kind, **job} for job in jobs]
        return json.loads(output(*PROGRAMS[library], SCRATCH, stdin=json.dumps(jobs)))

    def produce(self, data, header=None):
        errors = []
        headers = {HEADER: header} if header else {}
        self.producer.produce(self.name, data, headers=headers, on_delivery=lambda error, _: errors.append(error))
        expect(self.producer.flush(30) == 0, "no response to a produce")
        return errors[0]

    def records(self):
        consumer = Consumer({**BASE, "group.id": self.name, "enable.auto.commit": False})
        consumer.assign([TopicPartition(self.name, 0, 0)])
        messages = consumer.consume(len(self.values), 30)
        consumer.close()
        return [{"data": message.value(), "header": dict(message.headers() or []).get(HEADER)} for message in messages]

    def writes(self, library):
        references = [{"name": REFERENCE[self.kind], "subject": REFERENCE[self.kind], "version": 1}]
        schema = {"schemaType": self.kind, "schema": ORDER[self.kind], "references": references}
        jobs = [{"schema": schema, "value": order(n, library), "inHeader": n == 2} for n in (1, 2)]
        for job, result in zip(jobs, self.run(library, jobs), strict=True):
            expect(bool(result["header"]) == job["inHeader"], f"the id is in the wrong place: {result}")
            error = self.produce(base64.b64decode(result["data"]), base64.b64decode(result["header"] or ""))
            expect(error is None, error)
            self.values.append(job["value"])

    def reads(self, library):
        jobs = [{name: part and base64.b64encode(part).decode() for name, part in r.items()} for r in self.records()]
        values = self.run(library, jobs)
        expect(values == self.values, values)

    def command_writes_and_reads(self):
        value = order(3, "rookery")
        message = ["--schema-message=shop.Order"] if self.kind == "PROTOBUF" else []
        rookery("produce", self.name, f"--schema={self.name}-value", *message, stdin=json.dumps(value))
        self.values.append(value)
        lines = rookery("consume", self.name, "--from-beginning", "--exit-at-end", "--decode").splitlines()
        expect([json.loads(line) for line in lines] == self.values, lines)

    def has_one_version(self):
        for subject in f"{self.name}-value", REFERENCE[self.kind]:
            versions = self.registry.get_versions(subject)
            expect(versions == [1], f"{subject} has the versions {versions}")

    def refuses(self):
        valid = self.records()[0]["data"]
        for data in b"no id", b"\0\x7f\0\0\0" + valid[5:], valid[:-1]:
            error = self.produce(data)
            expect(error and error.code() == KafkaError.INVALID_RECORD, f"{data!r}: {error}")


generated = f"--python_out={SCRATCH}", f"--descriptor_set_out={SCRATCH}/order.pb", "--include_imports"
output(sys.executable, "-m", "grpc_tools.protoc", f"-I{DATA}", *generated, "order.proto", "customer.proto")
for kind in FORMATS:
    topic, name = Topic(kind), kind.lower()
    for library in PROGRAMS:
        check(f"{name}-{library}-writes", topic.writes, library)
    check(f"{name}-command", topic.command_writes_and_reads)
    for library in PROGRAMS:
        check(f"{name}-{library}-reads", topic.reads, library)
    check(f"{name}-same-id-for-all", topic.has_one_version)
    check(f"{name}-invalid-records", topic.refuses)
check("franz-administration", output, GO, "administration", URLS[2])
check("avro-verdicts-agree-with-java", avro_oracle.run, URLS[0], int(os.environ.get("AVRO_PAIRS", "1000")))
