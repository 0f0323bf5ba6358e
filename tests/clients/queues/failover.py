"""Kills a broker while share consumers hold records."""

import time

from checks import expect, wait_for
from confluent import admin
from exactly_once import cluster
from exactly_once.program import PATIENCE

from .consumers import Consumer
from .fixture import Queue

NODES = [1, 2, 3]


def prepare(queue: Queue, replicas: list[int]) -> tuple[Consumer, Consumer]:
    """Returns a consumer that holds the first record, and one that has finished the others."""
    queue.create(replica_assignment=[replicas])
    holder, worker = queue.consumer(), queue.consumer()
    queue.send("held")
    holder.expect("held")
    holder.acknowledge("release")
    holder.expect("held", attempt=2)
    # franz-go can start one more fetch as its poll returns, which would lock the next records too.
    time.sleep(1)
    queue.send("accepted", "rejected")
    worker.expect("accepted", "rejected")
    worker.acknowledge("accept", "reject")
    return holder, worker


def kill(moving: Queue) -> None:
    """The victim is the group's coordinator, and the leader of one of the group's two topics."""
    expect(sorted(admin.list_topics(timeout=PATIENCE).brokers) == NODES, f"needs the brokers {NODES}")
    cluster.await_recovery()
    victim = cluster.coordinator(moving.group, cluster.GROUP)
    others = [node for node in NODES if node != victim]
    with Queue(moving.library, f"{moving.topic}-staying", moving.group) as staying:
        _, worker = prepare(moving, [victim, *others])
        holder, _ = prepare(staying, [*others, victim])
        cluster.kill_node(victim)
        try:
            wait_for(PATIENCE, "new leaders", lambda: not cluster.leads_any(victim))
            # The release was stored, and the second acquisition was not.
            worker.expect("held", attempt=2)
            worker.acknowledge("accept")
            # A lock survives the loss of the coordinator.
            holder.acknowledge("accept")
            for queue in moving, staying:
                queue.expect_finished()
                queue.close_consumers()
        finally:
            cluster.start_node(victim)
    cluster.await_recovery()
    # Otherwise leaders would move during the next client's first checks.
    wait_for(PATIENCE, "leadership returns", lambda: cluster.leads_its_partitions(victim))
