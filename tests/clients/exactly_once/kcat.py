"""kcat writes its input in one transaction: it commits at the end of stdin and aborts on a signal."""

from collections.abc import Iterator
from contextlib import contextmanager

from checks import BOOTSTRAP, check, expect, wait_for

from . import cluster
from .program import PATIENCE, Program

KCAT = ["kcat", "-b", BOOTSTRAP, "-q"]
READ = [*KCAT, "-C", "-u", "-Z", "-o", "beginning", "-f", "%p %o %k %s\n", "-t"]
NAME = "kcat-txn"
RECORDS = 500  # kcat reads stdin in blocks, and sends nothing until it has a full one.


@contextmanager
def open_transaction(value: str) -> Iterator[Program]:
    def is_written() -> bool:
        return any(row.value == value for row in cluster.read(NAME, isolation="read_uncommitted"))

    with Program(*KCAT, "-P", "-E", "-K:", "-t", NAME, "-X", f"transactional.id={NAME}") as producer:
        producer.send("\n".join(f"{n}:{value}" for n in range(RECORDS)))
        wait_for(PATIENCE, "uncommitted records", is_written)
        yield producer


def finish(producer: Program) -> int:
    producer.process.stdin.close()
    return producer.process.wait(PATIENCE)


def commit_and_expect(*values: str) -> None:
    """Commits the last value. kcat must then read exactly the transactions with these values."""
    with open_transaction(values[-1]) as producer:
        expect(finish(producer) == 0, "the commit failed")
    wait_for(PATIENCE, "committed records", lambda: any(row.value == values[-1] for row in cluster.read(NAME)))
    rows = cluster.read(NAME)
    expected = [(str(n), value) for value in values for n in range(RECORDS)]
    expect([(row.key, row.value) for row in rows] == expected, f"{len(rows)} of { {row.value for row in rows} }")
    with Program(*READ, NAME) as reader:
        reader.expect_rows(rows)


def commit() -> None:
    cluster.create(NAME, 1)
    commit_and_expect("first")


def abort() -> None:
    with open_transaction("aborted") as producer:
        producer.process.terminate()
        finish(producer)
    commit_and_expect("first", "second")


def fencing() -> None:
    with open_transaction("fenced") as producer:
        cluster.transactional_producer(NAME)
        expect(finish(producer) != 0, "the fenced producer committed")
    commit_and_expect("first", "second", "third")


def kill() -> None:
    cluster.await_recovery()
    with open_transaction("killed"):
        victim = cluster.coordinator(NAME)
        cluster.kill_node(victim)
    try:
        wait_for(PATIENCE, "new leaders", lambda: not cluster.leads_any(victim))
        commit_and_expect("first", "second", "third", "fourth")
    finally:
        cluster.start_node(victim)
    cluster.await_recovery()


def check_all() -> None:
    check("txn-commit", commit)
    check("txn-abort", abort)
    check("txn-fencing", fencing)
    check("txn-kill", kill)
