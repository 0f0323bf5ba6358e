"""What an operator does to a running group, and what its members must then receive and commit."""

from collections.abc import Callable, Sequence
from itertools import groupby
from typing import NamedTuple

from checks import expect
from exactly_once.program import PATIENCE

from .commits import Commit
from .group import MEMBERS, PARTITIONS, Delivery, Group, Outcome, ranges
from .variants import Variant

# In records per partition: the length of a rewind, of a pause, and of what is read after a command.
REWIND, PAUSE, SEQUEL = 5, 6, 2
# How long a command waits for the stuck member. The other member needs a heartbeat in that time.
STUCK_TIMEOUT = "8s"


class Mark(NamedTuple):
    """A moment in the life of a group."""

    deliveries: int
    commits: int
    positions: list[int]


def mark(group: Group) -> Mark:
    deliveries = group.deliveries()
    latest = {delivery.partition: delivery.offset for delivery in deliveries}
    return Mark(len(deliveries), len(group.commits), [latest[partition] + 1 for partition in PARTITIONS])


def offsets(events: Sequence[Delivery | Commit], partition: int) -> list[int]:
    return [event.offset for event in events if event.partition == partition]


def run(group: Group, progress: str, *arguments: str) -> Outcome:
    """Runs a command that must succeed, and report this progress for both members."""
    outcome = group.run(*arguments, "--timeout", f"{PATIENCE}s")
    expected = dict.fromkeys(MEMBERS, progress)
    expect((outcome.status, outcome.progress) == (0, expected), outcome.text)
    return outcome


def await_sequel(group: Group) -> None:
    """Waits until the group has received and committed records that are not yet written."""
    end = group.end + SEQUEL
    group.wait(f"offset {end} in every partition", lambda: min(group.positions() + group.committed()) >= end)


def expect_consecutive(group: Group, partition: int, read: list[int], first: int) -> None:
    """Each offset is read once, and at most once more for each abort of its transaction."""
    aborts = group.aborts()
    runs = [(offset, len(list(repeats))) for offset, repeats in groupby(read)]
    is_exact = all(o == first + n and count <= 1 + aborts.count((partition, o)) for n, (o, count) in enumerate(runs))
    expect(read and is_exact, f"partition {partition}: read {ranges(read)}, expected each from {first} once")


def expect_moved(group: Group, before: Mark, outcome: Outcome, partition: int, target: int) -> None:
    """The partition is read exactly from `target`, and from nowhere else after the command has ended."""
    deliveries = group.deliveries()
    during = offsets(deliveries[before.deliveries : outcome.deliveries], partition)
    after = offsets(deliveries[outcome.deliveries :], partition)
    start = during.index(target) if target in during else len(during)
    expect_consecutive(group, partition, during[start:] + after, target)


def expect_move_kept(group: Group, before: Mark, partition: int, target: int) -> None:
    """A late commit differs from those around it, so the offset would step back."""
    commits = offsets(group.commits[before.commits :], partition)
    expect(target in commits, f"partition {partition}: {target} is not among the commits {ranges(commits)}")
    since = commits[commits.index(target) :]
    expect(since == sorted(since), f"partition {partition}: a late commit in {ranges(since)}")


def expect_quiet(group: Group, paused: Outcome) -> None:
    group.write(PAUSE)
    late = group.deliveries()[paused.deliveries :]
    expect(not late, f"{len(late)} records were delivered during the pause, first {late[:1]}")


def rewind_target(group: Group) -> int:
    return min(group.committed() + group.positions()) - REWIND


def start(group: Group) -> None:
    group.wait("the members share the partitions", group.is_shared)
    await_sequel(group)
    group.wait("there is enough to rewind", lambda: rewind_target(group) >= 0)


def pause(group: Group) -> None:
    """Nothing is delivered in a pause, and the group continues at its committed offsets."""
    start(group)
    paused = run(group, "released", "pause")
    expect_quiet(group, paused)
    committed, before = group.fetch_committed(), mark(group)
    were_read = all(offset <= position for offset, position in zip(committed, before.positions))
    expect(were_read, f"read to {before.positions}, but committed {committed}")
    run(group, "moved", "resume")
    await_sequel(group)
    for partition in PARTITIONS:
        read = offsets(group.deliveries()[paused.deliveries :], partition)
        expect_consecutive(group, partition, read, committed[partition])
    if repeated := sum(before.positions) - sum(committed):
        print(f"{group.variant}: records that were read, but not committed, before the pause: {repeated}", flush=True)


def rewind(group: Group) -> None:
    """Every partition is read again from the new offset."""
    before, target = mark(group), rewind_target(group)
    outcome = run(group, "moved", "reset", group.name, "--to", str(target))
    print(f"{group.variant}: the rewind took {outcome.seconds:.1f} s", flush=True)
    await_sequel(group)
    for partition in PARTITIONS:
        expect_moved(group, before, outcome, partition, target)
        expect_move_kept(group, before, partition, target)


def move_paused(group: Group) -> None:
    """A rewind and a skip leave the group paused, and take effect when it resumes."""
    before, target = mark(group), rewind_target(group)
    paused = run(group, "released", "pause")
    run(group, "released", "reset", group.name, "--to", str(target))
    run(group, "released", "skip", f"{group.name}:0")
    targets = [target + 1 if partition == 0 else target for partition in PARTITIONS]
    expect_quiet(group, paused)
    group.wait(f"the committed offsets are {targets}", lambda: group.committed() == targets)
    run(group, "moved", "resume")
    await_sequel(group)
    for partition in PARTITIONS:
        read = offsets(group.deliveries()[paused.deliveries :], partition)
        expect_consecutive(group, partition, read, targets[partition])
        expect_move_kept(group, before, partition, targets[partition])


def skip(group: Group) -> None:
    """Only the poison record is passed over."""
    first, poison = mark(group), group.plant("poison")

    def is_stuck() -> bool:
        attempts = offsets(group.deliveries()[first.deliveries :], 0).count(poison)
        return attempts > 1 and group.committed()[0] == poison

    group.wait(f"the group retries offset {poison}", is_stuck)
    before = mark(group)
    outcome = run(group, "moved", "skip", f"{group.name}:0")
    await_sequel(group)
    expect_moved(group, before, outcome, 0, poison + 1)
    expect_move_kept(group, before, 0, poison + 1)
    # A retry that restarts the member repeats records of its other partitions too.
    for partition in PARTITIONS:
        read = offsets(group.deliveries()[first.deliveries :], partition)
        missed = sorted(set(range(first.positions[partition], max(read))) - set(read))
        expect(not missed, f"partition {partition}: {ranges(missed)} skipped too")


def stuck_member(group: Group) -> None:
    """A member holds a record until the rewind has ended, and only then commits it.

    Some libraries rebalance in the background meanwhile, and so they move. Of the others, the
    command must report the member, and its partitions must be read again without it.
    """
    slow = group.plant("slow")
    group.wait(f"a member holds offset {slow}", lambda: group.positions()[0] > slow)
    stuck = next(delivery.member for delivery in reversed(group.deliveries()) if delivery.partition == 0)
    group.release(*(member for member in MEMBERS if member != stuck))
    before, target = mark(group), rewind_target(group)
    outcome = group.run("reset", group.name, "--to", str(target), "--timeout", STUCK_TIMEOUT)
    expect(sorted(outcome.progress) == MEMBERS, outcome.text)
    have_moved = set(outcome.progress.values()) == {"moved"}
    expect(outcome.status == (0 if have_moved else 1), outcome.text)
    print(f"{group.variant}: the stuck member is reported as {outcome.progress[stuck]}", flush=True)
    # With KIP-848, a removed Java member rejoins in the background, and gets partitions again.
    rejoins = (group.variant.client, group.variant.protocol) == ("java", "consumer")
    if outcome.progress[stuck] != "removed" or rejoins:
        # Until a heartbeat tells it of its removal, it would deliver the old records in its buffer.
        group.wait("the stuck member is in the group", lambda: not rejoins or stuck in group.fetch_members())
        group.release(stuck)
    await_sequel(group)
    for partition in PARTITIONS:
        expect_moved(group, before, outcome, partition, target)
    group.release(stuck)
    group.wait("the stuck member reads again", group.is_shared)
    await_sequel(group)
    if group.variant.names_its_generation():
        for partition in PARTITIONS:
            expect_move_kept(group, before, partition, target)


def steps(variant: Variant, is_short: bool) -> dict[str, Callable[[Group], None]]:
    if is_short:
        return {"pause": pause, "rewind": rewind, "skip": skip}
    common = {"pause": pause, "rewind": rewind, "move-paused": move_paused}
    # A rewind after `skip` would meet the poison record again.
    return common if variant.client == "kcat" else common | {"stuck-member": stuck_member, "skip": skip}
