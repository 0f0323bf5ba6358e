"""Three ordinary nodes that a test can kill, pause and restart."""

import json
import os
import shutil
import signal
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from typing import Any, NamedTuple, Self
from urllib.parse import quote

from . import _binary, _ports
from ._error import RookeryError
from ._ports import HOST
from ._process import Process, wait
from ._supervisor import Supervisor

NODE_IDS = (1, 2, 3)
# Three times what `rookery server --ephemeral` requires.
FREE_MIB_MIN = 144
HTTP_SECONDS = 2
# How long a new topic may be missing from the metadata of all running nodes.
NEW_TOPIC_SECONDS = 2
# The defaults of `rookery server --ephemeral`.
DEFAULTS = {
    "log.dirs.allow.empty": "true",
    "log.dirs.reserve.bytes": 0,
    "log.dirs.free.bytes.soft": 16 << 20,
    "log.dirs.free.bytes.hard": 8 << 20,
    "group.initial.rebalance.delay.ms": 0,
    "group.streams.initial.rebalance.delay.ms": 0,
    "group.share.min.record.lock.duration.ms": 1000,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "log.level": "warn,openraft=error",
}
# With other values, the nodes would not be where the cluster expects them.
FIXED_SETTINGS = {
    "advertised.listeners",
    "advertised.peer.listener",
    "broker.id",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "http.listener",
    "http.ssl.enable",
    "listeners",
    "log.dir",
    "log.dirs",
    "node.id",
    "peer.listener",
    "process.roles",
}


class Response(NamedTuple):
    # 0 if there was no response. The body is then the reason.
    status: int
    body: Any


class Node:
    """A broker and controller of a `Cluster`. It keeps its addresses and its data across restarts."""

    id: int
    """The broker id: 1, 2 or 3."""
    bootstrap: str
    """HOST:PORT of this node alone."""
    http: str
    """The URL of the HTTP API."""
    console: str
    """The URL of the web console."""
    schema_registry: str
    """The URL of the schema registry."""

    def __init__(self, cluster: Cluster, node_id: int, process: Process, kafka_port: int, http_port: int) -> None:
        self.id = node_id
        self.bootstrap = f"{HOST}:{kafka_port}"
        self.http = self.schema_registry = f"http://{HOST}:{http_port}"
        self.console = f"{self.http}/console/"
        self._cluster = cluster
        self._process = process
        self._http_port = http_port

    def kill(self) -> None:
        """Ends the node with SIGKILL, as in a crash. Does nothing if it is down."""
        self._process.send_signal(signal.SIGKILL)

    def pause(self) -> None:
        """Freezes the node with SIGSTOP. Its connections stay open, but it does not respond."""
        self._signal_running(signal.SIGSTOP)

    def resume(self) -> None:
        """Lets a paused node continue. It then catches up in the background."""
        self._signal_running(signal.SIGCONT)

    def restart(self) -> None:
        """Starts the node again, after a controlled shutdown if it is not down.

        Returns when the running nodes are ready and in sync. That needs a quorum, so while both
        other nodes are down or paused, it returns as soon as this node's HTTP API responds.
        """
        self._process.send_signal(signal.SIGTERM)
        self._process.send_signal(signal.SIGCONT)
        wait(self._why_not_down, [self._process])
        self._process.start()
        running = [node for node in self._cluster.nodes if node is self or node._is_running()]
        if len(running) <= len(NODE_IDS) // 2:
            _wait_for_health(running, "live")
            return
        # A node that does not know of the others yet passes the probe, and fails it again when a
        # partition that has waited for them elects its leader.
        _wait_for_health(running, "ready")
        _wait_for_brokers(running)
        _wait_for_health(running, "in-sync")

    def log(self) -> str:
        """Returns the last 32 KiB of the node's log, across restarts."""
        return self._process.status().stderr

    def __repr__(self) -> str:
        return f"<rookery.Node {self.id} {self.bootstrap}>"

    def _signal_running(self, number: signal.Signals) -> None:
        status = self._process.send_signal(number)
        if status.exit_code is not None:
            raise RookeryError(f"node {self.id} {status.describe()}: restart it first")

    def _is_running(self) -> bool:
        status = self._process.status()
        return status.exit_code is None and not status.is_paused

    def _why_not_down(self) -> str | None:
        return f"node {self.id} has not shut down" if self._process.status().exit_code is None else None

    def _get(self, path: str) -> Response:
        # Slow to import. Unlike urllib, it ignores the application's proxy variables.
        from http.client import HTTPConnection, HTTPException

        connection = HTTPConnection(HOST, self._http_port, timeout=HTTP_SECONDS)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return Response(response.status, json.load(response))
        except (OSError, HTTPException, ValueError) as error:
            return Response(0, str(error))
        finally:
            connection.close()

    def _get_in_cluster(self, path: str) -> Response:
        """Gets `path` below the cluster's resource in the REST API."""
        clusters = self._get("/v3/clusters")
        if clusters.status != 200:
            return clusters
        return self._get(f"/v3/clusters/{clusters.body['data'][0]['cluster_id']}/{path}")


class Cluster:
    """Starts three nodes on free loopback ports, and returns when all are ready.

    `settings` are node settings by name, for all nodes. `binary` replaces the binary of this
    package. The nodes and their data last until `close`, the end of a `with` block, or the end of
    this process. Raises `RookeryError` if a node does not start.
    """

    nodes: tuple[Node, ...] = ()
    """The nodes, in the order of their ids."""
    bootstrap: str = ""
    """HOST:PORT of all nodes, comma-separated, for `bootstrap.servers`."""

    def __init__(
        self, settings: Mapping[str, object] | None = None, *, binary: str | os.PathLike[str] | None = None
    ) -> None:
        settings = {**DEFAULTS, **(settings or {})}
        if fixed := sorted(FIXED_SETTINGS & settings.keys()):
            raise RookeryError(f"a cluster chooses these settings itself: {', '.join(fixed)}")
        path = _binary.find(binary)
        with ExitStack() as resources:
            peers = {node_id: f"{HOST}:{_ports.reserve_peer(resources)}" for node_id in NODE_IDS}
            kafka_ports = {node_id: _ports.reserve(resources) for node_id in NODE_IDS}
            http_ports = {node_id: _ports.reserve(resources) for node_id in NODE_IDS}
            supervisor = Supervisor()
            resources.callback(supervisor.close)
            _check_space(supervisor.directory)
            for node_id in NODE_IDS:
                flags = [
                    f"--node-id={node_id}",
                    f"--data-dir={supervisor.directory}/{node_id}",
                    f"--listen={HOST}:{kafka_ports[node_id]}",
                    f"--http={HOST}:{http_ports[node_id]}",
                    f"--peer={peers[node_id]}",
                    "--voters=" + ",".join(f"{voter}@{address}" for voter, address in peers.items()),
                ]
                process = Process(supervisor, f"node {node_id}", path, flags, settings)
                process.start()
                self.nodes += (Node(self, node_id, process, kafka_ports[node_id], http_ports[node_id]),)
            self.bootstrap = ",".join(node.bootstrap for node in self.nodes)
            _wait_for_health(self.nodes, "in-sync")
            _wait_for_brokers(self.nodes)
            self._resources = resources.pop_all()

    def leader(self, topic: str, partition: int = 0) -> Node:
        """Returns the partition's leader, once all running nodes name the same running node.

        After the leader is killed or paused, this waits for the failover.
        """
        began = time.monotonic()
        leaders: set[Node] = set()

        def why_no_leader() -> str | None:
            running = {node.id: node for node in self.nodes if node._is_running()}
            if not running:
                raise RookeryError(f"{topic}-{partition} has no leader: all nodes are down or paused")
            path = f"topics/{quote(topic, safe='')}/partitions/{partition}/replicas"
            responses = [node._get_in_cluster(path) for node in running.values()]
            failures = [response for response in responses if response.status != 200]
            if failures:
                is_refused = all(400 <= response.status < 500 for response in responses)
                reason = f"cannot find the leader of {topic}-{partition}: {failures[0].body}"
                if is_refused and time.monotonic() - began > NEW_TOPIC_SECONDS:
                    raise RookeryError(reason)
                return reason
            named = {_leader_id(response.body["data"]) for response in responses}
            if len(named) > 1 or not named <= running.keys():
                return f"{topic}-{partition} has no running leader"
            leaders.add(running[named.pop()])
            return None

        wait(why_no_leader, [node._process for node in self.nodes])
        return leaders.pop()

    def close(self) -> None:
        """Ends the nodes and deletes their data."""
        self._resources.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<rookery.Cluster {self.bootstrap}>"


def _check_space(directory: str) -> None:
    """An ordinary node waits for free space, which a test would see only as a timeout."""
    space = shutil.disk_usage(directory)
    # Some file systems report no sizes.
    if space.total and space.free >> 20 < FREE_MIB_MIN:
        raise RookeryError(
            f"the disk of {os.path.dirname(directory)} (TMPDIR) is full: "
            f"{space.free >> 20} MiB are free, and a cluster needs {FREE_MIB_MIN}"
        )


def _leader_id(replicas: list[dict[str, Any]]) -> int:
    """Returns -1 if the partition is offline."""
    return next((int(replica["broker_id"]) for replica in replicas if replica["is_leader"]), -1)


def _wait_for_health(nodes: Sequence[Node], probe: str) -> None:
    def why_not_ready() -> str | None:
        # All of them first: one node may be waiting for another that has exited.
        for node in nodes:
            node._process.raise_if_exited()
        for node in nodes:
            response = node._get(f"/health/{probe}")
            if response.status != 200:
                return f"node {node.id} is not ready: {response.body}"
        return None

    wait(why_not_ready, [node._process for node in nodes])


def _wait_for_brokers(nodes: Sequence[Node]) -> None:
    """A node can be ready before it learns of the last broker."""

    def why_incomplete() -> str | None:
        for node in nodes:
            node._process.raise_if_exited()
            brokers = node._get_in_cluster("brokers")
            if brokers.status in (401, 403):
                continue
            listed = {broker["broker_id"] for broker in brokers.body["data"]} if brokers.status == 200 else set()
            if not listed >= {other.id for other in nodes}:
                return f"node {node.id} does not list all brokers: {brokers.body}"
        return None

    wait(why_incomplete, [node._process for node in nodes])
