"""The suite `distance`: bulk produce with a round trip between the nodes, as between zones and regions.

The clusters and the client run in a network namespace. Its routes send the packets of the ports
between nodes through a TUN device, behind which tests/clients/go/loads/long_link.go delays them.
"""

import contextlib
import ctypes
import os
import shutil
import socket
import statistics
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import bulk
import free_memory
from clusters import NODES, Cluster, LoadError, Rookery
from exactly_once import Figure, program
from loads import REPLICAS, Loads

ROUND_TRIPS_MS = (1, 30)
KIND = bulk.Kind(1024, 1, "none", bulk.LIBRARY)
# Gives every node both roles, and opens the TCP windows between all of them.
WARM_UP_KIND = bulk.Kind(1024, 12, "none", bulk.LIBRARY)
DEVICE = "long-link"
# Any port is free in a new namespace.
PROBE_PORT, PROBES = 7, 9
CLONE_NEWNET = 0x40000000
# Kafka's fixed socket buffers of 64 and 100 KiB would limit a follower to a few MB/s at 30 ms.
KAFKA_CONFIG = "replica.socket.receive.buffer.bytes=-1 socket.send.buffer.bytes=-1"


def figure(name: str, round_trip_ms: int) -> str:
    return f"{name}, {KIND}, {round_trip_ms} ms between nodes"


def missing_requirement() -> str | None:
    if os.geteuid() != 0:
        return "root"
    if not Path("/dev/net/tun").exists():
        return "/dev/net/tun"
    if not shutil.which("ip"):
        return "the program ip (iproute2)"
    if subprocess.run(["unshare", "--net", "true"], check=False, capture_output=True).returncode:
        return "permission to create a network namespace"
    return None


def start_environment(cluster: Cluster) -> dict[str, str]:
    """Kafka replicates over its clients' listener, unless it is given another."""
    if isinstance(cluster, Rookery):
        return {}
    return {"REPLICATION_LISTENER": "1", "CONFIG": f"{KAFKA_CONFIG} {os.environ.get('CONFIG', '')}"}


def ports_between_nodes(cluster: Cluster) -> list[int]:
    """As scripts/cluster and tests/clients/kafka-cluster assign them."""
    if isinstance(cluster, Rookery):
        firsts = [cluster.kafka_port + 100]
    else:
        firsts = [int(os.environ.get("PEER_PORT", "21292")) + offset for offset in (20, 40)]
    return [first + node for first in firsts for node in range(NODES)]


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True, capture_output=True, text=True)


@contextlib.contextmanager
def namespace() -> Iterator[None]:
    """Moves this thread, and the processes that it starts, into a new network namespace.

    The namespace has no name, so the kernel removes it when its last process ends.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    with open("/proc/thread-self/ns/net", "rb") as original:
        if libc.unshare(CLONE_NEWNET):
            raise LoadError(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
        try:
            yield
        finally:
            if libc.setns(original.fileno(), CLONE_NEWNET):
                raise SystemExit(f"bench: cannot leave the network namespace: {os.strerror(ctypes.get_errno())}")


class Link:
    """Delays the packets to and from chosen ports. Only `linked` creates one."""

    def __init__(self, relay: subprocess.Popen[str], round_trip_ms: int) -> None:
        self.relay, self.round_trip_ms = relay, round_trip_ms
        self.ports: set[int] = set()

    def forwarded_mb(self) -> float:
        assert self.relay.stdin and self.relay.stdout
        with contextlib.suppress(BrokenPipeError):
            print(file=self.relay.stdin, flush=True)
        if not (response := self.relay.stdout.readline()):
            raise LoadError("the relay between the nodes has stopped")
        return int(response) / 1e6

    def carry(self, ports: list[int]) -> None:
        """Must precede the connections, because TCP sizes its window by the shortest round trip it has seen."""
        for port in set(ports) - self.ports:
            for side in "sport", "dport":
                # `iif lo` matches local senders, and so not the packets that the relay returns.
                ip(f"rule add priority 1 iif lo ipproto tcp {side} {port} table 1")
            self.ports.add(port)

    def measured_round_trip_ms(self) -> float:
        """The median time of a TCP handshake over the idle link."""
        self.carry([PROBE_PORT])
        times = []
        with socket.create_server(("127.0.0.1", PROBE_PORT), backlog=PROBES) as server:
            for _ in range(PROBES):
                start = time.monotonic()
                with socket.create_connection(server.getsockname(), timeout=5):
                    times.append(1000 * (time.monotonic() - start))
        return statistics.median(times)


@contextlib.contextmanager
def linked(round_trip_ms: int) -> Iterator[Link]:
    """Enters a new namespace, whose link has no ports yet."""
    command, pipe = [program(), f"-duration={round_trip_ms / 2}ms", "long-link"], subprocess.PIPE
    # In a session of its own, the relay outlasts Ctrl-C. It ends when its input closes.
    with namespace(), subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, start_new_session=True) as relay:
        link = Link(relay, round_trip_ms)
        link.forwarded_mb()  # waits for the device
        ip("link set lo up")
        ip(f"link set {DEVICE} mtu 9000 txqueuelen 10000 up")
        for setting, value in {"route_localnet": "1", "accept_local": "1", "rp_filter": "0"}.items():
            for device in "all", DEVICE:
                Path(f"/proc/sys/net/ipv4/conf/{device}/{setting}").write_text(value)
        ip(f"route add 127.0.0.1 dev {DEVICE} src 127.0.0.1 table 1")
        # The table of local addresses must come after the link's rules.
        ip("rule add priority 2 table local")
        ip("rule delete priority 0")
        yield link


def measure(link: Link, load: Loads, megabytes: float, keep: bulk.Keep) -> Iterator[Figure]:
    suite = bulk.Suite(load, [KIND], [], megabytes, keep)
    before, measured = link.forwarded_mb(), link.measured_round_trip_ms()
    os.sync()
    with free_memory.supplied(REPLICAS * megabytes):
        found = suite.transfer("produce", KIND, suite.topics[KIND], "produce")
    # Fewer means that a follower lagged or bypassed the link; more, that the client used it.
    copies = (link.forwarded_mb() - before) / megabytes
    if not REPLICAS - 1 <= copies < REPLICAS:
        raise LoadError(f"each byte crossed the link {copies:.2f} times, instead of once per follower")
    yield figure("produce throughput", link.round_trip_ms), found["mb_per_s"], "MB/s"
    yield figure("CPU produced", link.round_trip_ms), found["cpu_s_per_gb"], "s/GB"
    yield f"measured round trip, {link.round_trip_ms} ms between nodes", measured, "ms"
