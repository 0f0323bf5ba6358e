"""Kafka's tools for share groups. Each check continues from the previous one."""

import re
import subprocess
from pathlib import Path

from checks import BOOTSTRAP, check, expect
from exactly_once import cluster
from exactly_once.program import PATIENCE, Program

from .fixture import OFFSET_RESET, configure_group, numbers, producer

# Both the topic and the group.
NAME = "tools-share"
CONSUME = f"console-share-consumer --topic {NAME} --group {NAME} --formatter-property print.delivery=true"
GROUP = f"share-groups --group {NAME}"


def command(line: str) -> list[str]:
    return [str(Path(__file__).parents[1] / "kafka-tool"), *line.split(), "--bootstrap-server", BOOTSTRAP]


def expect_output(line: str, pattern: str) -> None:
    done = subprocess.run(command(line), capture_output=True, text=True, timeout=90, check=False)
    output = " ".join((done.stdout + done.stderr).split())
    expect(re.search(pattern, output), f"{line} printed {output!r}, expected {pattern!r}")


def send(values: list[str]) -> None:
    cluster.write(producer(), NAME, [(value, value) for value in values])


def console() -> None:
    configure_group(NAME, {OFFSET_RESET: "earliest"})
    cluster.create(NAME, 1)
    send(numbers(2))
    expect_output(f"{CONSUME} --max-messages 2 --release", "^Delivery:1 0 Delivery:1 1 Processed")
    expect_output(f"{CONSUME} --max-messages 2", "^Delivery:2 0 Delivery:2 1 Processed")


def offsets() -> None:
    send(numbers(2, 5))
    # Kafka reports the start offset from before the last acknowledgement.
    expect_output(f"{GROUP} --describe", f"START-OFFSET LAG {NAME} {NAME} 0 [02] 3$")
    expect_output(f"{GROUP} --reset-offsets --topic {NAME} --to-earliest --execute", f"NEW-OFFSET {NAME} {NAME} 0 0$")


def members() -> None:
    with Program(*command(f"{CONSUME} --max-messages 6")) as consumer:
        for value in numbers(5):
            consumer.expect_line(f"Delivery:1\t{value}")
        expect_output("share-groups --list --state", f"{NAME} Stable")
        expect_output(f"{GROUP} --describe --members", f"console-share-consumer 1 {NAME}:0$")
        send(["5"])
        expect(consumer.process.wait(PATIENCE) == 0, "the console consumer failed")


def performance() -> None:
    send(numbers(100))
    # The last three columns are records per second, records and milliseconds.
    expect_output(f"share-consumer-perf-test --topic {NAME} --group {NAME} --num-records 100", r", 100, \d+$")


def verifiable() -> None:
    send(numbers(7))
    line = f"verifiable-share-consumer --topic {NAME} --group-id {NAME} --max-messages 7 --acknowledgement-mode sync"
    expect_output(line, '"name":"offsets_acknowledged","count":7,.*"success":true')


def delete() -> None:
    expect_output(f"{GROUP} --delete-offsets --topic {NAME}", f"{NAME} Successful$")
    expect_output(f"{GROUP} --delete", "was successful")


def check_all() -> None:
    _ = (
        check("share-console", console)
        and check("share-groups-offsets", offsets)
        and check("share-groups-members", members)
        and check("verifiable-share-consumer", verifiable)
        and check("share-consumer-perf-test", performance)
        and check("share-groups-delete", delete)
    )
