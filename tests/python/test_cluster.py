"""A test can make nodes fail, and the cluster keeps its records and its ports."""

import errno
import re
import socket

import pytest
import rookery
from support import CHECKOUT, configs, consume, http, processes, produce


def test_no_acknowledged_record_is_lost_by_kill_pause_or_restart(rookery_cluster):
    cluster, acknowledged = rookery_cluster, []

    def write(nodes):
        values = [str(len(acknowledged) + n) for n in range(100)]
        produce(",".join(node.bootstrap for node in nodes), "orders", values)
        acknowledged.extend(values)

    write(cluster.nodes)
    for fail, recover in [(rookery.Node.kill, rookery.Node.restart), (rookery.Node.pause, rookery.Node.resume)]:
        leader = cluster.leader("orders")
        fail(leader)
        with pytest.raises(OSError):
            http(f"{leader.http}/health/live", timeout=0.2)
        assert cluster.leader("orders") is not leader
        write(node for node in cluster.nodes if node is not leader)
        recover(leader)
        assert http(f"{leader.http}/health/live")

    cluster.leader("orders").restart()
    write(cluster.nodes)

    for node in cluster.nodes:
        node.kill()
    with pytest.raises(rookery.RookeryError, match="all nodes are down"):
        cluster.leader("orders")
    for node in cluster.nodes:
        node.restart()
    assert [http(f"{node.http}/health/in-sync")["status"] for node in cluster.nodes] == ["ready"] * 3
    assert consume(cluster.bootstrap, "orders", len(acknowledged)) == acknowledged


def test_a_node_that_is_down_keeps_its_ports(rookery_cluster, scratch):
    node = rookery_cluster.nodes[0]
    [command] = [command for command in processes(scratch).values() if "--node-id=1" in command]
    ports = dict(re.findall(r"--(listen|http|peer)=127.0.0.1:(\d+)", command))
    assert len(ports) == 3
    node.kill()
    for port in ports.values():
        with socket.socket() as other:
            assert other.connect_ex(("127.0.0.1", int(port))) == errno.ECONNREFUSED
        with socket.socket() as other, pytest.raises(OSError, match="in use"):
            other.bind(("127.0.0.1", int(port)))
    with pytest.raises(rookery.RookeryError, match="node 1 was ended by signal 9 .*restart it"):
        node.pause()

    with socket.socket(type=socket.SOCK_DGRAM) as intruder:
        intruder.bind(("127.0.0.1", int(ports["peer"])))
        with pytest.raises(rookery.RookeryError, match=f"(?s)node 1 exited.*{ports['peer']}.*in use"):
            node.restart()
    node.restart()
    node.pause()
    node.restart()
    produce(node.bootstrap, "orders", ["a"])
    with pytest.raises(rookery.RookeryError, match="^cannot find the leader of missing-0"):
        rookery_cluster.leader("missing")


def test_the_broker_the_cluster_and_the_manual_have_the_same_defaults(rookery_broker, rookery_cluster):
    page = (CHECKOUT / "docs/start/testing.md").read_text()
    documented = dict(re.findall(r"^\| `([a-z]+\.[a-z.]+)` \| `(.+?)` \|", page, re.MULTILINE))
    assert documented == {name: str(value) for name, value in rookery._cluster.DEFAULTS.items()}
    for node in rookery_broker, rookery_cluster.nodes[0]:
        described = configs(node)
        assert {name: described[name] for name in documented} == documented
