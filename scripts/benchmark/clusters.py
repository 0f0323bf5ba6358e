"""Clusters to measure: this project's own, and any other with a script of the same commands."""

import glob
import os
import re
import secrets
import subprocess
import sys
import time

NODES = 3
RESTS_FOR, RESTS_WITHIN_MB = 5, 10  # seconds, in which disk that is used changes by no more
RESTS_AFTER_MAX = 600  # seconds


class LoadError(Exception):
    """A part of the suite cannot go on; others can."""


def disk_mb(folder):
    used = 0
    for where, _, files in os.walk(folder):
        for name in files:
            try:
                used += os.lstat(os.path.join(where, name)).st_blocks * 512
            except FileNotFoundError:
                pass  # deleted meanwhile
    return used / 1e6


def has_exited(pid: str) -> bool:
    """Whether all its threads have ended. Some builds of Python lack os.pidfd_open."""
    try:
        with open(f"/proc/{pid}/status") as f:
            status = f.read()
    except (FileNotFoundError, ProcessLookupError):
        return True
    return "\nState:\tZ" in status and "\nThreads:\t1\n" in status


class Cluster:
    """Three nodes. `columns` are those of the report that it fills: a name, and the topic configs that go with it."""

    topic_prefix = "bench-"

    def __init__(self, folder, columns):
        self.folder, self.columns = folder, columns
        self.bootstrap = ""

    @property
    def name(self) -> str:
        return next(iter(self.columns))

    def command(self, verb, *args):
        """The command and its environment."""
        raise NotImplementedError

    def run(self, verb, *args, **environment):
        command, more = self.command(verb, *args)
        # Linux can divide the CPU by session (autogroup), so no cluster shares the load's session.
        done = subprocess.run(
            command, env={**os.environ, **more, **environment}, stdout=subprocess.PIPE, text=True, start_new_session=True
        )
        if done.returncode != 0:
            raise SystemExit(f"bench: {' '.join(command)} failed")
        return done.stdout

    def start(self, **environment):
        """Seconds until all three are ready."""
        begin = time.monotonic()
        out = self.run("start", **environment)
        took = time.monotonic() - begin
        told = re.search(r"^bootstrap: (.*)$", out, re.M)
        self.bootstrap = told[1] if told else out.strip().splitlines()[-1]
        return took

    def clean(self):
        """Kills the nodes first: the last one would wait for a quorum to shut down."""
        self.kill()
        self.run("clean")

    def kill(self) -> None:
        for line in self.run("pids").splitlines():
            node, pid = line.split()
            self.run("signal", node, "KILL")
            end = time.monotonic() + 30
            while not has_exited(pid) and time.monotonic() < end:  # the next cluster may need its ports
                time.sleep(0.01)
        # A peer's script takes a process for alive until it is reaped.
        end = time.monotonic() + 30
        while self.pids() and time.monotonic() < end:
            time.sleep(0.2)

    def restart(self, node, **environment):
        """Seconds until a node that was shut down is ready again."""
        self.run("down", node)
        begin = time.monotonic()
        self.run("up", node, **environment)
        return time.monotonic() - begin

    def pids(self):
        return [int(line.split()[1]) for line in self.run("pids").splitlines()]

    def written_mb(self):
        return self.device_mb("write_bytes")

    def read_mb(self) -> float:
        return self.device_mb("read_bytes")

    def device_mb(self, counter: str) -> float:
        """By all nodes since their start, as the kernel accounts it."""
        total = 0
        for pid in self.pids():
            with open(f"/proc/{pid}/io") as f:
                total += next(int(line.split()[1]) for line in f if line.startswith(counter))
        return total / 1e6

    def until_disks_rest(self):
        """Nothing is written away or deleted any more."""
        seen = []
        while len(seen) <= RESTS_FOR or max(seen[-RESTS_FOR - 1 :]) - min(seen[-RESTS_FOR - 1 :]) > RESTS_WITHIN_MB:
            if len(seen) > RESTS_AFTER_MAX:
                raise LoadError(f"after {RESTS_AFTER_MAX} s without a load, files in {self.folder} still come or go")
            seen.append(disk_mb(self.folder))
            time.sleep(1)

    def shell(self, verb, *args):
        """A line of shell that does this to node {}."""
        command, more = self.command(verb, "{}", *args)
        return " ".join([f"{k}='{v}'" for k, v in more.items()] + [f"'{word}'" if word != "{}" else word for word in command])


class Rookery(Cluster):
    kafka_port = int(os.environ.get("KAFKA_PORT", "21092"))
    http_port = int(os.environ.get("HTTP_PORT", "20990"))

    def command(self, verb, *args):
        ports = {"KAFKA_PORT": str(self.kafka_port), "HTTP_PORT": str(self.http_port)}
        return ["scripts/cluster", verb, *map(str, args)], {"CLUSTER_DIR": self.folder, "NO_TRY": "1", **ports}

    def until_disks_rest(self):
        """Nor is a segment left that the next load could write over."""
        end = time.monotonic() + RESTS_AFTER_MAX
        while glob.glob(os.path.join(glob.escape(self.folder), "*/data/log/*.deleted")):
            if time.monotonic() > end:
                raise LoadError(f"after {RESTS_AFTER_MAX} s without a load, dead segments in {self.folder} are not deleted")
            time.sleep(0.5)
        super().until_disks_rest()

    def records_mb(self, node):
        """Disk of its partition logs."""
        return disk_mb(os.path.join(self.folder, str(node), "data", "log"))


class Baseline(Rookery):
    """Another Rookery binary. It uses the same ports, because the two never run together."""

    def __init__(self, binary: str, folder: str, column: str) -> None:
        super().__init__(folder, {column: []})
        self.binary = binary

    def command(self, verb: str, *args: object) -> tuple[list[str], dict[str, str]]:
        command, environment = super().command(verb, *args)
        return command, {**environment, "ROOKERY": self.binary}


class Peer(Cluster):
    """A script with the commands start 3 DIR, clean DIR, up|down ID DIR, signal ID SIG DIR, pids DIR; start prints the bootstrap string last."""

    def __init__(self, script, *args):
        super().__init__(*args)
        self.script = script

    def command(self, verb, *args):
        if verb == "start":
            args = (NODES,)
        return [self.script, verb, *map(str, args), self.folder], {}


class RabbitMQ(Peer):
    """Its bootstrap string lists AMQP addresses."""

    def __init__(self, folder: str, column: str) -> None:
        super().__init__("scripts/benchmark/rabbitmq", folder, {column: []})


class Nats(Peer):
    """Its bootstrap string lists NATS addresses. The first use builds the server."""

    def __init__(self, folder: str) -> None:
        script = "scripts/benchmark/nats"
        version = subprocess.check_output([script, "build"], text=True).split()[-1]
        super().__init__(script, folder, {f"NATS {version.removeprefix('v')}": []})


class Running(Cluster):
    """A cluster that the benchmark neither starts nor stops. Without `pids` it is on other hosts."""

    def __init__(self, bootstrap, pids, *args):
        super().__init__(*args)
        self.bootstrap, self.processes = bootstrap, pids
        # The cluster can have other topics, including those of another benchmark.
        self.topic_prefix = f"rookery-bench-{secrets.token_hex(4)}-"

    def start(self):
        print(f"bench: the topics on {self.bootstrap} are named {self.topic_prefix}*", file=sys.stderr)

    def clean(self):
        pass

    def pids(self):
        return self.processes
