"""kafka-transactions, on an open transaction and on a hanging one."""

import subprocess
from pathlib import Path

from checks import BOOTSTRAP, check, expect, wait_for
from confluent import BASE, error_of
from confluent_kafka import Producer

from . import cluster
from .program import PATIENCE

# Each is both a topic and a transactional id.
OPEN, HANGING = "tools-open", "tools-hanging"
TIMEOUT_MS = 600_000

Table = list[dict[str, str]]


def run(arguments: str) -> subprocess.CompletedProcess[str]:
    command = [Path(__file__).parents[1] / "kafka-tool", "transactions", "--bootstrap-server", BOOTSTRAP]
    return subprocess.run([*command, *arguments.split()], capture_output=True, text=True, timeout=90, check=False)


def table(arguments: str) -> Table:
    done = run(arguments)
    expect(done.returncode == 0, f"{arguments}: {done.stderr}")
    lines = [[cell.strip() for cell in line.split("\t")] for line in done.stdout.splitlines()]
    return [dict(zip(lines[0], line)) for line in lines[1:]]


def expect_row(rows: Table, **expected: object) -> None:
    matches = len(rows) == 1 and all(rows[0][name] == str(value) for name, value in expected.items())
    expect(matches, f"{rows}, expected one row with {expected}")


def description(name: str) -> Table:
    return table(f"describe --transactional-id {name}")


def hanging(topic: str) -> Table:
    return table(f"find-hanging --topic {topic} --max-transaction-timeout 0")


def visible(topic: str) -> list[str]:
    return [row.value for row in cluster.read(topic)]


def begin(name: str) -> Producer:
    """Opens a transaction at offset 1, between two plain records."""
    plain, producer = Producer(BASE), cluster.transactional_producer(name, {"transaction.timeout.ms": TIMEOUT_MS})
    producer.begin_transaction()
    for writer, value in (plain, "before"), (producer, "open"), (plain, "after"):
        cluster.write(writer, name, [("key", value)])
    return producer


def check_list() -> None:
    listed = [row for row in table("list") if row["TransactionalId"] == OPEN]
    expect_row(listed, TransactionState="Ongoing")
    expect_row(table("list --transactional-id-pattern tools-o.* --duration-filter 1"), TransactionalId=OPEN)
    old = table(f"list --transactional-id-pattern tools-o.* --duration-filter {TIMEOUT_MS}")
    expect(not old, f"listed as older than its timeout: {old}")


def check_describe() -> None:
    found = description(OPEN)
    expect_row(found, TransactionState="Ongoing", TransactionTimeoutMs=TIMEOUT_MS, TopicPartitions=f"{OPEN}-0")
    unknown = run("describe --transactional-id tools-no-such-id")
    expect(unknown.returncode != 0 and "could not be found" in unknown.stderr, unknown.stderr)


def check_producers() -> None:
    owner = {name: value for name, value in description(OPEN)[0].items() if name.startswith("Producer")}
    expect_row(table(f"describe-producers --topic {OPEN} --partition 0"), CurrentTransactionStartOffset=1, **owner)


def check_terminate(producer: Producer) -> None:
    expect(not hanging(OPEN), "a transaction that its coordinator knows is reported as hanging")
    expect(visible(OPEN) == ["before"], "the open transaction does not hold back readers")
    table(f"forceTerminateTransaction --transactionalId {OPEN}")
    wait_for(PATIENCE, "readers pass the aborted record", lambda: visible(OPEN) == ["before", "after"])
    error = error_of(lambda: producer.commit_transaction(PATIENCE))
    expect(error == "_FENCED", f"commit: {error}")


def check_hanging() -> None:
    """Loses a marker in an unclean election, which leaves the transaction open on the partition."""
    config = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}
    cluster.await_recovery()
    cluster.create(HANGING, 1, replica_assignment=[[1, 2]], config=config)
    producer = begin(HANGING)
    cluster.kill_node(2)
    try:
        producer.abort_transaction(PATIENCE)
        wait_for(PATIENCE, "the abort", lambda: description(HANGING)[0]["TransactionState"] == "CompleteAbort")
        cluster.kill_node(1)
    finally:
        cluster.start_node(2)
    try:
        wait_for(PATIENCE, "an unclean election", lambda: cluster.list_topics()[HANGING].partitions[0].leader == 2)
    finally:
        cluster.start_node(1)
    cluster.await_recovery()
    expect_row(hanging(HANGING), Partition=0, StartOffset=1, ProducerId=description(HANGING)[0]["ProducerId"])


def check_abort() -> None:
    expect(visible(HANGING) == ["before"], "the hanging transaction does not hold back readers")
    table(f"abort --topic {HANGING} --partition 0 --start-offset 1")
    wait_for(PATIENCE, "readers pass the aborted record", lambda: visible(HANGING) == ["before", "after"])
    expect(not hanging(HANGING), "the transaction still hangs")


def check_all() -> None:
    cluster.create(OPEN, 1)
    producer = begin(OPEN)
    check("transactions-list", check_list)
    check("transactions-describe", check_describe)
    check("transactions-describe-producers", check_producers)
    check("transactions-force-terminate", check_terminate, producer)
    check("transactions-find-hanging", check_hanging)
    check("transactions-abort", check_abort)
