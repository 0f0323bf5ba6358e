"""Compares the manual's table of tested clients with the releases that the tests install."""

import re
from pathlib import Path

from checks import expect

from .catalog import LIBRARIES

CLIENTS = Path(__file__).resolve().parents[1]
PAGE = "docs/develop/clients.md"
# The releases with full checks: the file that pins them, and what precedes each version there.
PINS = {
    "kafka-clients": ("java/pom.xml", r"kafka-clients</artifactId>\s*<version>"),
    "confluent-kafka": ("requirements.txt", "confluent-kafka=="),
    "kafka-python": ("requirements.txt", "kafka-python=="),
    "aiokafka": ("requirements.txt", "aiokafka=="),
    "franz-go": ("go/go.mod", "/franz-go v"),
    "sarama": ("go/go.mod", "/sarama v"),
    "kafka-go": ("go/go.mod", "/kafka-go v"),
    "KafkaJS": ("node/kafkajs/package.json", '"kafkajs": "'),
    "confluent-kafka-javascript": ("node/confluent-js/package.json", '/kafka-javascript": "'),
}


def check_listed() -> None:
    full = {name: re.findall(rf"{key}([\d.]+)", (CLIENTS / file).read_text()) for name, (file, key) in PINS.items()}
    short = {library.name: library.versions for library in LIBRARIES}
    tested = {(name, ", ".join(full.get(name, [])), ", ".join(short.get(name, []))) for name in full | short}

    section = (CLIENTS.parents[1] / PAGE).read_text().split("\n## Tested clients\n")[1].split("\n## ")[0]
    rows = [line.split("|") for line in section.splitlines() if line.startswith("|")][2:]
    listed = {tuple(cell.strip() for cell in row[2:5]) for row in rows}
    expect(listed == tested, f"{PAGE} lacks {sorted(tested - listed)}, and wrongly lists {sorted(listed - tested)}")
