"""Checks that each deliberate difference from Kafka's coordinators has a bound.

Started by ../run as `python -m workarounds JAVA...`, where JAVA runs a source file with the client's
jars. SCENARIOS selects checks by name.
"""

import os
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from checks import check

from . import scenarios
from .fixture import Nodes, Scene
from .members import Jvm

EAGER = "org.apache.kafka.clients.consumer.RangeAssignor"
COOPERATIVE = "org.apache.kafka.clients.consumer.CooperativeStickyAssignor"
SCENARIOS = {
    "slow-link-java": (scenarios.slow_link, "java"),
    "slow-link-librdkafka": (scenarios.slow_link, "librdkafka"),
    "lost-responses": (scenarios.lost_responses,),
    "unreported-assignment": (scenarios.unreported_assignment,),
    "stalled-downgrade": (scenarios.stalled_downgrade,),
    "interrupted-join": (scenarios.interrupted_join,),
    "large-group": (scenarios.large_group,),
    "deleted-topic": (scenarios.deleted_topic, "java", EAGER, 5),
    "deleted-topic-still-assigned": (scenarios.deleted_topic, "java", scenarios.FIXED, 5),
    "deleted-topic-librdkafka": (scenarios.deleted_topic, "librdkafka", "range", 2),
    "deleted-topic-auto-commit": (scenarios.deleted_topic_with_auto_commit, EAGER),
    "deleted-topic-cooperative": (scenarios.deleted_topic_with_auto_commit, COOPERATIVE),
    "omitted-topic": (scenarios.omitted_topic,),
    "below-min-isr": (scenarios.below_min_isr,),
    "moving-coordinator": (scenarios.moving_coordinator,),
    "reloaded-transaction": (scenarios.reloaded_transaction,),
    "cut-off-coordinator": (scenarios.cut_off_coordinator,),
}
PAUSING = {"cut-off-coordinator"}  # these pause node 1, so they run after the others


def run(scene: Scene, scenario: Callable[..., None], *arguments: object) -> None:
    check(scene.name, scenario, scene, *arguments)
    for member in scene.members:
        member.set_mode("close")


def main() -> None:
    names = set(os.environ.get("SCENARIOS", "").split() or SCENARIOS)
    with Jvm(*sys.argv[1:], str(Path(__file__).with_name("Members.java"))) as jvm:
        nodes = Nodes(jvm)
        with ThreadPoolExecutor(len(names)) as pool:
            for batch in (names - PAUSING, names & PAUSING):
                list(pool.map(lambda name: run(Scene(nodes, name), *SCENARIOS[name]), batch))
    nodes.script("stop")
    # Keeps the logs for ../run, and frees the directory for racks.py.
    nodes.folder.rename(nodes.folder.with_name("workarounds"))
    # librdkafka's destructors would wait for the stopped brokers.
    os._exit(0)


if __name__ == "__main__":
    main()
