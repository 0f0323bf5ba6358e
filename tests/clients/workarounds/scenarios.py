"""Each scenario makes false what a coordinator assumes where it differs from Kafka's."""

import itertools
import time

from checks import expect, wait_for
from confluent_kafka import Consumer, Producer, TopicPartition

from .fixture import BROKER, HEALTHY, MOVING, OFFSETS, SESSION_SECONDS, SHRINKING, Scene, group_in
from .link import CONSUMER_GROUP_HEARTBEAT, END_TXN, JOIN_GROUP
from .members import PATIENCE

FIXED = "Members$FixedAssignor"
SLOW = 1.2  # seconds per response: more than the shortest heartbeat interval


def slow_link(scene: Scene, library: str) -> None:
    topic = scene.topic(partitions=2)
    slow = scene.start(library, "consumer", [topic], delay=SLOW)
    scene.expect_reading(topic, slow)
    scene.start(library, "consumer", [topic]).await_partitions(1)
    slow.await_partitions(1)
    expect(slow.revocations == 1, f"{slow.revocations} revocations")


def lost_responses(scene: Scene) -> None:
    """The coordinator repeats an assignment, but the member receives none and must be replaced."""
    topic = scene.topic(partitions=2)
    deaf = scene.start("librdkafka", "consumer", [topic], max_poll_interval_ms=45_000)
    deaf.await_partitions(2)
    scene.nodes.link.delays[deaf.name] = 3600
    scene.start("librdkafka", "consumer", [topic]).await_partitions(2)


def unreported_assignment(scene: Scene) -> None:
    """The coordinator waits for a member to report new partitions, but it has stopped polling."""
    topic = scene.topic(partitions=2)
    hung = scene.start("java", "consumer", [topic], max_poll_interval_ms=20_000)
    leaving = scene.start("java", "consumer", [topic])
    for member in (hung, leaving):
        member.await_partitions(1)
    hung.set_mode("hang")
    leaving.set_mode("close")
    leaving.await_partitions(0)
    sent = scene.requests(hung, CONSUMER_GROUP_HEARTBEAT)
    hung.until("a heartbeat", lambda: scene.requests(hung, CONSUMER_GROUP_HEARTBEAT) > sent)
    scene.start("java", "consumer", [topic]).await_partitions(2)


def stalled_downgrade(scene: Scene) -> None:
    """A downgrade waits for the classic members to rejoin, but one of them has stopped polling."""
    topic, group = scene.topic(partitions=3), group_in(HEALTHY, scene.name)
    modern = scene.start("java", "consumer", [topic])
    modern.await_partitions(3)
    hung, running = (scene.start("java", "classic", [topic], max_poll_interval_ms=20_000) for _ in range(2))
    for member in scene.members:
        member.await_partitions(1)
    hung.set_mode("hang")
    modern.set_mode("close")
    running.await_partitions(3)
    describe = scene.nodes.client.describe_consumer_groups
    running.until("a classic group", lambda: describe([group])[group].result().type.name == "CLASSIC")


def interrupted_join(scene: Scene) -> None:
    """A migration sends a waiting join to another coordinator, although there is none."""
    topic, group = scene.topic(partitions=3), group_in(HEALTHY, scene.name)
    slow = scene.start("java", "classic", [topic])
    slow.await_partitions(3)
    slow.set_mode("hang")
    waiting = scene.start("librdkafka", "classic", [topic], delay=SLOW)
    describe = scene.nodes.client.describe_consumer_groups
    waiting.until("a waiting join", lambda: len(describe([group])[group].result().members) == 2)
    scene.start("java", "consumer", [topic])
    waiting.until("the migration", lambda: describe([group])[group].result().type.name == "CONSUMER")
    slow.set_mode("read")
    for member in scene.members:
        member.await_partitions(1)


def large_group(scene: Scene) -> None:
    """Short intervals end, also in a group whose changes do not come in one burst."""
    topic = scene.topic(partitions=40)
    for _ in range(4):
        for _ in range(10):
            scene.start("java", "consumer", [topic], fetch_max_wait_ms=20_000)
        wait_for(PATIENCE, "partitions for all", lambda: all(member.partitions for member in scene.members))

    def has_configured_interval() -> bool:
        before = [scene.requests(member, CONSUMER_GROUP_HEARTBEAT) for member in scene.members]
        time.sleep(4.5)
        after = [scene.requests(member, CONSUMER_GROUP_HEARTBEAT) for member in scene.members]
        return all(new - old <= 1 for old, new in zip(before, after))

    wait_for(PATIENCE, "the configured interval", has_configured_interval)
    for member in scene.members:
        member.await_partitions(1)


def deleted_topic(scene: Scene, library: str, assignor: str, joins_max: int) -> None:
    """The application keeps committing the topic. FIXED keeps assigning it; librdkafka does not rejoin."""
    kept, deleted = scene.topic(), scene.topic("deleted")
    config = {"partition_assignment_strategy": assignor, "max_poll_interval_ms": 20_000}
    member = scene.start(library, "classic", [kept, deleted], "commit", **config)
    scene.expect_reading(deleted, member)
    before = scene.requests(member, JOIN_GROUP)
    scene.delete(deleted)
    kafkas = {"UNKNOWN_TOPIC_OR_PART", "RetriableCommitFailedException"}
    member.until("only Kafka's error", lambda: set(member.next_commits(30)) <= kafkas)
    joins = scene.requests(member, JOIN_GROUP) - before
    expect(joins <= joins_max, f"{joins} joins")
    scene.expect_reading(kept, member)


def deleted_topic_with_auto_commit(scene: Scene, assignor: str) -> None:
    """The stall for which REBALANCE_IN_PROGRESS replaces Kafka's error."""
    kept, deleted = scene.topic(), scene.topic("deleted")
    config = {"enable_auto_commit": "true", "partition_assignment_strategy": assignor}
    member = scene.start("java", "classic", [kept, deleted], **config)
    scene.expect_reading(deleted, member)
    scene.delete(deleted)
    member.await_partitions(1)
    scene.expect_reading(kept, member)


def omitted_topic(scene: Scene) -> None:
    """The coordinator rebalances for an unassigned topic, but the assignor omits it on purpose."""
    kept = scene.topic()
    member = scene.start("java", "classic", [kept, scene.topic("ignored")], partition_assignment_strategy=FIXED)
    log = scene.nodes.folder / "1/log"
    member.until("the coordinator's last check", lambda: "not rebalancing again" in log.read_text())
    scene.expect_reading(kept, member)
    expect(member.revocations == 2, f"{member.revocations} rebalances")


def below_min_isr(scene: Scene) -> None:
    """The outage outlasts the sessions. One member leaves during it, and another tries to join."""
    topic, shared, group = scene.topic(), scene.topic("shared", 2), group_in(SHRINKING, "shared")
    readers = [
        scene.start(library, protocol, [topic], "commit", group_id=group_in(SHRINKING, library + protocol))
        for library, protocol in itertools.product(["java", "librdkafka"], ["classic", "consumer"])
    ]
    healthy = scene.start("java", "classic", [topic], "commit")
    staying, leaving = (scene.start("java", "classic", [shared], group_id=group) for _ in range(2))
    scene.expect_reading(topic, healthy, *readers)
    for member in (staying, leaving):
        member.await_partitions(1)

    scene.nodes.script("signal", 2, "KILL")
    wait_for(PATIENCE, "a shrunk ISR", lambda: scene.nodes.replicas(OFFSETS, SHRINKING)[1] == [1])
    leaving.set_mode("close")
    joining = scene.start("librdkafka", "classic", [shared], group_id=group)
    end = time.monotonic() + 2 * SESSION_SECONDS
    while time.monotonic() < end:
        scene.expect_reading(topic, *readers)
        expect(all("ok" not in member.next_commits(1) for member in readers), "a commit succeeded")
    expect(staying.partitions == 1, "a rebalance began that cannot finish")
    expect(set(healthy.commits) == {"ok"}, f"the healthy group's commits: {set(healthy.commits)}")

    scene.nodes.script("up", 2, settings=BROKER)
    for member in readers:
        member.await_commit()
        expect(member.revocations == 0, f"{member.name} lost its partition")
    for member in (joining, staying):
        member.await_partitions(1)


def moving_coordinator(scene: Scene) -> None:
    """Members rebalance while their coordinator reloads. An offset fetch then goes to the old one."""
    topic = scene.topic(partitions=50)
    offsets = [TopicPartition(topic, partition, 7) for partition in range(50)]
    fetcher = Consumer({**scene.nodes.config, "group.id": group_in(MOVING, "fetcher")})
    # Enough records that a SyncGroup meets the load.
    for _ in range(300):
        fetcher.commit(offsets=offsets, asynchronous=False)
    small = scene.topic("small")
    members = [
        scene.start("java", "classic", [small], "rejoin", delay=0.1, group_id=group_in(MOVING, f"moving{number}"))
        for number in range(6)
    ]
    for target in ([1, 3], [1], [1, 3], [1], [1, 3], [1], [3]):
        scene.nodes.move(OFFSETS, MOVING, target)
        for member, before in [(member, member.revocations) for member in members]:
            member.until("a rebalance", lambda member=member, before=before: member.revocations > before + 1)
    [found] = fetcher.committed([TopicPartition(topic, 0)], PATIENCE)
    expect(found.offset == 7, f"fetched {found}")
    fetcher.close()


def cut_off_coordinator(scene: Scene) -> None:
    """After the outage, a rebalance takes a silent member for dead, but its heartbeats are only rare."""
    topic, group = scene.topic(partitions=2), group_in(MOVING, scene.name)
    for target in ([3], [3, 1]):
        scene.nodes.move(OFFSETS, MOVING, target)
    rare = {"session_timeout_ms": 8000, "heartbeat_interval_ms": 6000, "retry_backoff_ms": 4000}
    scene.start("java", "classic", [topic], group_id=group, **rare).await_partitions(2)
    with scene.nodes.hanging(1):
        time.sleep(12)  # the lease, and then the session
    scene.start("librdkafka", "classic", [topic], group_id=group)
    for member in scene.members:
        member.await_partitions(1)


def reloaded_transaction(scene: Scene) -> None:
    """An EndTxn on an old connection is not a delayed one. It costs one reconnect, on a slow link too."""
    topic, state = scene.topic(), "__transaction_state"
    producer = Producer({**scene.nodes.config, "client.id": scene.name, "transactional.id": scene.name})
    producer.init_transactions(PATIENCE)
    scene.nodes.move(state, 0, [1])
    producer.begin_transaction()
    producer.produce(topic, "committed")
    expect(producer.flush(PATIENCE) == 0, "the record was not acknowledged")
    for target in ([1, 3], [1]):
        scene.nodes.move(state, 0, target)
    scene.nodes.link.delays[scene.name] = SLOW
    producer.commit_transaction(PATIENCE)
    attempts = scene.nodes.link.requests[scene.name, END_TXN]
    # The first one may meet the load.
    expect(attempts in (2, 3), f"{attempts} EndTxn requests")
    scene.start("librdkafka", "classic", [topic]).await_value("committed")
