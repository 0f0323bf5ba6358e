"""The suite `declared`: `rookery apply`, ACLs for groups, and lag in seconds, each at scale."""

import json
import os
import statistics
import subprocess
import time
from collections.abc import Iterator

from clusters import Cluster, LoadError
from exactly_once import Figure
from loads import Loads
from operations import Api, create_topics
from processes import cpu_seconds

import security

TOPICS = 10_000
GROUPS, PARTITIONS = 1000, 10
MEMBERSHIPS = 200
TURNS = 4
# Longer than a round of the lag monitor, and than the background work after the writes.
SETTLE_SECONDS = 30
APPLIED = f"apply: {TOPICS:,} topics with two ACLs each"
UNCHANGED = "apply: the same file again"
MEMBER_CPU = f"CPU of small requests by a member of {MEMBERSHIPS} groups against a user in none"
LAG_CPU = f"CPU of all nodes for the lag of {GROUPS:,} groups on {GROUPS * PARTITIONS:,} partitions"
LIMITS = {APPLIED: 10.0, UNCHANGED: 2.0, MEMBER_CPU: 1.02, LAG_CPU: 1.0}


def apply(admin: security.User, document: object) -> str:
    printed: str = admin.command("apply", "-", stdin=json.dumps(document))
    return printed


def memberships(admin: security.User, settings: security.Settings) -> Iterator[Figure]:
    """Every group has a Deny elsewhere, and only the last one allows the load."""
    alone, member = admin.create_user("alone"), admin.create_user("member")
    groups = [f"team-{n:03}" for n in range(MEMBERSHIPS)]
    acls = [{"principal": f"Group:{name}", "deny": "all", "topic": name} for name in groups]
    acls.append({"principal": f"Group:{groups[-1]}", "allow": "all", "topic": "bench-member", "prefixed": "true"})
    apply(admin, {"users": [{"name": "member", "groups": groups}], "acls": acls})
    admin.command("acl", "delete", "--principal", "member", "--topic", "bench-member", "--prefixed", "--yes")
    costs: dict[security.User, list[float]] = {alone: [], member: []}
    for turn in range(TURNS):
        for user in (alone, member) if turn % 2 else (member, alone):
            costs[user].append(float(security.steady(user, settings)["brokers"]["cpu_s_per_gb"]))
    for name, user in ("in no group", alone), (f"in {MEMBERSHIPS} groups", member):
        yield from ((f"CPU of small requests by a user {name}", cost, "s/GB") for cost in costs[user])
    yield MEMBER_CPU, statistics.median(costs[member]) / statistics.median(costs[alone]), ""


def applying(admin: security.User) -> Iterator[Figure]:
    names = [f"declared-{n}" for n in range(TOPICS)]
    document = {
        "owner": "bench",
        "topics": [{"name": name, "partitions": 1, "config": {"retention.ms": "30d"}} for name in names],
        "acls": [{"principal": name, "allow": ["read", "write"], "topic": name} for name in names],
    }
    for figure, summary in (APPLIED, f"made {3 * TOPICS} changes"), (UNCHANGED, "no changes"):
        admin.cluster.until_disks_rest()
        start = time.monotonic()
        last_line = apply(admin, document).splitlines()[-1]
        yield figure, time.monotonic() - start, "s"
        if last_line.replace(",", "") != summary:
            raise LoadError(f"rookery apply has printed '{last_line}', not '{summary}'")


def lag(load: Loads, settings: security.Settings) -> Iterator[Figure]:
    """The groups are idle, with one unread record in each partition."""
    cluster = load.cluster

    def percent_of_core() -> float:
        time.sleep(SETTLE_SECONDS)
        before, start = cpu_seconds(*cluster.pids()), time.monotonic()
        time.sleep(SETTLE_SECONDS)
        return float(100 * (cpu_seconds(*cluster.pids()) - before) / (time.monotonic() - start))

    create_topics(settings.python, cluster, GROUPS, PARTITIONS)
    api = Api(cluster)
    records = json.dumps({"records": [{"partition": partition, "value": 1} for partition in range(PARTITIONS)]})
    for topic in load.command("topic", "list").split():
        api.connection.request("POST", f"/topics/{topic}", records, {"content-type": "application/vnd.kafka.json.v2+json"})
        api.connection.getresponse().read()
    without = percent_of_core()
    command = [settings.python, "-B", "tests/clients/confluent.py", "groups"]
    subprocess.run(command, env={**os.environ, "BOOTSTRAP": cluster.bootstrap}, check=True)
    loaded = percent_of_core()
    lags = [line for line in Api(cluster).get("/metrics").splitlines() if line.startswith(b"rookery_group_lag_seconds")]
    if len(lags) < GROUPS / 5 or min(float(line.split()[-1]) for line in lags) < SETTLE_SECONDS:
        raise LoadError(f"the first node reports the lag of {len(lags)} groups, such as {lags[:1]}")
    yield f"CPU of all nodes for {GROUPS * PARTITIONS:,} idle partitions", without, "% of a core"
    yield LAG_CPU, loaded - without, "% of a core"


def suite(cluster: Cluster, settings: security.Settings) -> Iterator[Figure]:
    with security.secured(cluster, settings.binary) as admin:
        yield from memberships(admin, settings)
        yield from applying(admin)
    with security.running(cluster):
        yield from lag(Loads(settings.binary, cluster, "lag", []), settings)
