"""The suite `first-record`: the time, disk and memory that one new broker costs a test."""

import contextlib
import json
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import exactly_once
import processes
from clusters import LoadError, Peer, disk_mb

READY = "one new node: launch to ready"
CONSUMED = "one new node: launch to the first record consumed in a group"
DISK = "one new node: disk use"
RESIDENT = "one new node: resident memory"
ANONYMOUS = "one new node: anonymous part of the resident memory"
LIMITS = {CONSUMED: 0.3, DISK: 20.0, RESIDENT: 50.0}
# With one node, tests/clients/kafka-cluster sets the replication factors to 1.
KAFKA_SETTINGS = "group.initial.rebalance.delay.ms=0 offsets.topic.num.partitions=1"
POLL_SECONDS = 0.005


@dataclass(frozen=True)
class Node:
    """A node that has just become ready. `launched` is a value of `time.monotonic`."""

    launched: float
    bootstrap: str
    pid: int
    data_dir: Path


# Starts a node in an empty directory, and stops it on exit.
Launcher = Callable[[Path], contextlib.AbstractContextManager[Node]]


@contextlib.contextmanager
def running(command: list[str], environment: dict[str, str]) -> Iterator[subprocess.Popen[str]]:
    pipe = subprocess.PIPE
    # Linux can divide the CPU by session, so each process gets its own.
    child = subprocess.Popen(command, env=environment, stdin=pipe, stdout=pipe, text=True, start_new_session=True)
    with child:
        try:
            yield child
        finally:
            child.terminate()


def read_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout
    line: str = process.stdout.readline()
    if not line:
        raise subprocess.CalledProcessError(process.wait(), process.args)
    return line


@contextlib.contextmanager
def ephemeral(binary: str, folder: Path) -> Iterator[Node]:
    # The node would take variables such as the benchmark's KAFKA_PORT for settings.
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("KAFKA_", "ROOKERY_"))}
    launched = time.monotonic()
    with running([binary, "server", "--ephemeral"], {**environment, "TMPDIR": str(folder)}) as server:
        addresses = json.loads(read_line(server))
        yield Node(launched, addresses["bootstrap"], server.pid, Path(addresses["data_dir"]))


@contextlib.contextmanager
def kafka(script: str, folder: Path) -> Iterator[Node]:
    """Watches the node's files, so that the script's setup and slower polling do not count."""
    home = folder / "1"
    environment = {**os.environ, "CONFIG": f"{KAFKA_SETTINGS} {os.environ.get('CONFIG', '')}"}

    def wait_until(condition: Callable[[], bool]) -> None:
        # The script has the time limit. It succeeds only after both conditions hold.
        while not condition():
            if starting.poll():
                raise LoadError(f"{script} could not start a node")
            time.sleep(POLL_SECONDS)

    try:
        with running([script, "start", "1", str(folder)], environment) as starting:
            wait_until((home / "log").exists)  # the JVM that formats the storage is launched
            launched = time.monotonic()
            settings = dict(line.partition("=")[::2] for line in (home / "server.properties").read_text().splitlines())
            bootstrap = settings["advertised.listeners"].split(",")[0].removeprefix("PLAINTEXT://")
            wait_until(lambda: b"Kafka Server started" in (home / "log").read_bytes())
            yield Node(launched, bootstrap, int((home / "pid").read_text()), home / "data")
    finally:
        Peer(script, str(folder), {}).run("clean")


def measure(launch: Launcher, work: str) -> tuple[list[exactly_once.Figure], dict[str, float]]:
    """Returns the figures of one start, and the client's times for its steps."""
    command = [exactly_once.program(), "-topic=first-record", "first-record"]
    with tempfile.TemporaryDirectory(dir=work) as parent, running(command, dict(os.environ)) as client:
        folder = Path(parent, "node")  # Kafka's script removes it
        folder.mkdir()
        read_line(client)  # it has started, and waits for the address
        with launch(folder) as node:
            ready = time.monotonic() - node.launched
            print(node.bootstrap, file=client.stdin, flush=True)
            steps = json.loads(read_line(client))
            consumed = time.monotonic() - node.launched
            figures = [(READY, ready, "s"), (CONSUMED, consumed, "s"), (DISK, disk_mb(node.data_dir), "MB")]
            for figure, field in (RESIDENT, "VmRSS"), (ANONYMOUS, "RssAnon"):
                figures.append((figure, processes.status(Path(f"/proc/{node.pid}"), field) * 1024 / 1e6, "MB"))
            return figures, steps
