"""The report: medians and spread of every figure, ratios of paired runs, and the goals."""

import statistics

import balancing
import bulk
import compaction
import console
import declared
import everyday
import exactly_once
import first_record
import keyed
import lookups
import mirroring
import queues
import recycled
import schemas
import security
import small
import storage
import tiering
from operations import CLOSED_LOOP, LARGE, OPEN_LOOP, SMALL
from retention import LIVE_MAX, MIXED


class Figures:
    """(figure, column) to the values of all runs, in order."""

    def __init__(self):
        self.values, self.units, self.columns = {}, {}, []

    def add(self, figure, column, run, value, unit):
        self.values.setdefault((figure, column), []).append((run, value))
        self.units.setdefault(figure, unit)
        if column not in self.columns:
            self.columns.append(column)

    def of(self, figure, column):
        return [value for _, value in self.values.get((figure, column), [])]

    def median(self, figure, column):
        found = self.of(figure, column)
        return statistics.median(found) if found else None

    def ratios(self, figure, column, other):
        """One for each run, whose two sides saw the same machine."""
        by_run = {}
        for side in column, other:
            for run, value in self.values.get((figure, side), []):
                by_run.setdefault(run, {}).setdefault(side, []).append(value)
        both = [run for run in by_run.values() if len(run) == 2 and statistics.median(run[other])]
        return [statistics.median(run[column]) / statistics.median(run[other]) for run in both]

    def ratio(self, figure, column, other):
        ratios = self.ratios(figure, column, other)
        return statistics.median(ratios) if ratios else None


# What to reach. Against a column: (figure, column's kind, at least or at most, factor). By itself: (figure, None, ..., value).
# "peer" is the other broker as it comes, "peer-fsync" the one with topic configs that make it sync.
AT_LEAST, AT_MOST, ALWAYS_AT_MOST = "≥", "≤", "always ≤"


def goals(bulk_loads, on_tmpfs):
    for name, figure, ratio in everyday.GOALS:
        yield everyday.KINDS[name].figure(figure), "peer", AT_MOST, ratio
    yield lookups.BY_TIME, "peer", AT_MOST, 1.0
    yield lookups.METADATA, "peer", AT_MOST, 0.5
    for load in bulk_loads:
        if on_tmpfs:
            yield f"produce throughput, {load}", "peer", AT_LEAST, 1.6
        else:
            yield f"produce throughput, {load}", "peer-fsync" if load.partitions == 1 else "peer", AT_LEAST, 2.0
        yield f"produce throughput, {load}, tmpfs", "peer", AT_LEAST, 1.6
        yield f"CPU produced, {load}", "peer", AT_MOST, 0.33 if load.partitions == 1 else 0.25
        yield f"CPU consumed from the tail, {load}", "peer", AT_MOST, 0.5
        yield f"CPU consumed from a cold disk, {load}", "peer", AT_MOST, 0.8
        yield f"consume throughput from a cold disk, {load}", "peer", AT_LEAST, 1.0
        yield f"bytes written per user byte and replica, {load}", None, AT_MOST, 2.1
    for load in recycled.KINDS:
        yield recycled.figure("produce throughput", load), "peer", AT_LEAST, 1.2
    for client in small.LIBRARY, small.TOOL:
        yield f"{client}: CPU per record", "peer", AT_MOST, 0.5
        yield f"{client}: context switches per record", None, AT_MOST, 13.0
        yield f"{client}: system calls per record", None, AT_MOST, 22.0
        yield f"{client}: end to end, p50", "peer", AT_MOST, 0.8
        yield f"{client}: end to end, p99", "peer", AT_MOST, 0.4
    for figure in "CPU per record", "end to end, p99":
        yield f"{small.LIBRARY}: {figure}", "nats", AT_MOST, 1.0
    yield small.THROUGHPUT, "nats", AT_LEAST, 1.0
    yield small.IDLE_MEMORY, None, AT_MOST, 50.0
    yield keyed.highest_figure(1000), None, AT_LEAST, 16000.0
    for q in "p99", "p99.9":
        yield f"acknowledgement, open loop, {q}", "peer", AT_MOST, 0.5
    yield "end to end, open loop, p99", "peer", AT_MOST, 0.5
    yield "CPU consumed by 100 readers who wait at the tail", "peer", AT_MOST, 1.0
    yield "throughput while retention deletes, of that without", None, AT_LEAST, 0.95
    for by in "time", "size":
        yield f"disk is back after retention by {by}", None, AT_MOST, 60.0
    for what, disk, written in zip(MIXED, (LIVE_MAX, 2.0), (2.1, 3.0)):
        yield f"disk is back after retention of one of two topics, {what}", None, AT_MOST, 60.0
        yield f"disk against live records, {what}", None, AT_MOST, disk
        yield f"bytes written per user byte and replica, {what}", None, AT_MOST, written
    yield "1,000 topics of 3 partitions created", "peer", AT_MOST, 0.5
    yield "a page of the list of 10,000 topics over HTTP", None, AT_MOST, 50.0
    yield "metrics looked at every 15 s, 10,000 topics", None, AT_MOST, 1.0
    yield "p99 meanwhile against before and after", None, AT_MOST, 1.5
    for loop in CLOSED_LOOP, LARGE, SMALL:
        # Then clients give a request up.
        yield f"{loop}: longest acknowledgement", None, ALWAYS_AT_MOST, 30.0
    for loop in CLOSED_LOOP, OPEN_LOOP, LARGE, SMALL:
        yield f"{loop}: memory of a node", None, ALWAYS_AT_MOST, 1342.0  # memory.budget
        for what in "records not acknowledged in the end", "records more or fewer than acknowledged", "suspicions, elections and other alarms":
            yield f"{loop}: {what}", None, ALWAYS_AT_MOST, 0.0
        yield f"{loop}: until the p99 is no more than twice that before", None, ALWAYS_AT_MOST, 10.0
    yield "100,000 partitions: idle CPU, busiest node", None, AT_MOST, 2.0
    for role in "broker", "controller":
        yield f"100,000 partitions: {role} killed, to new leaders", None, AT_MOST, 1.0
        yield f"100,000 partitions: {role} restarted, to ready", None, AT_MOST, 3.0
    yield "10,000 partitions created, and led", None, AT_MOST, 5.0
    yield "CPU of an idle node with 10,000 partitions", None, AT_MOST, 5.0
    yield "memory of an idle partition, of 10,000", None, AT_MOST, 8.0
    yield "node ready after start, 11,112 partitions", None, AT_MOST, 5.0
    for what in "produced, 10,000 partitions against 12", "consumed, 10,000 partitions against 12", "produced, 5,001 connections against 3":
        yield f"CPU {what}", None, AT_MOST, 1.3
    for figure in exactly_once.PRODUCERS.values():
        yield figure, "peer", AT_LEAST, 2.0
    yield f"{exactly_once.TRANSFORM}, p99", "peer", AT_MOST, 0.5
    yield exactly_once.FAILOVER, None, AT_MOST, 1.0
    yield exactly_once.JOIN, "peer", AT_MOST, 0.5
    for action in "produce", "consume":
        for client in bulk.TOOL, bulk.LIBRARY:
            yield security.tls_figure(action, "throughput", client), "peer", AT_LEAST, 1.5
            yield security.tls_figure(action, "CPU", client), "peer", AT_MOST, 0.4
    yield mirroring.SPEEDUP, None, AT_LEAST, 2.0
    yield tiering.REPLAY, None, AT_LEAST, 0.8
    yield first_record.CONSUMED, "peer", AT_MOST, 0.05
    for suite in balancing, security, declared, console, mirroring, schemas, tiering, first_record:
        for figure, limit in suite.LIMITS.items():
            yield figure, None, AT_MOST, limit
    for figure in (*console.SEARCHES, *schemas.SPEEDS.values()):
        yield figure, None, AT_LEAST, 100.0
    for figure in console.KILLED.values():
        yield figure, None, ALWAYS_AT_MOST, 2.0
    yield compaction.P99, None, AT_MOST, 1.5
    yield f"{compaction.DISK}, maximum", None, AT_MOST, 2.0
    yield f"{storage.TOPIC_REPLAY}: throughput", "peer", AT_LEAST, 1.2
    yield f"{storage.PARTITION_REPLAY}: device reads", None, AT_MOST, 8000.0
    yield storage.BANDWIDTH, None, AT_LEAST, 90.0
    for replay in storage.TOPIC_REPLAY, storage.PARTITION_REPLAY:
        yield f"{replay}: CPU", "peer", AT_MOST, 0.7
    yield f"{storage.WRITTEN}, {storage.LARGE}", None, AT_MOST, 1.1
    yield f"{storage.SLOW_DISK}: {storage.P99}", None, AT_MOST, 2.0
    yield storage.TWO_DISKS, None, AT_LEAST, 1.8
    for figure in storage.GROWTH.values():
        yield figure, None, AT_MOST, 1.5
    for work in "move", "compaction", "retention":
        yield f"{storage.BESIDE[work]}: {storage.P99_ADDED}", None, AT_MOST, 3.0
    yield f"{storage.COMPACTED} at 5 MB/s: maximum", None, AT_MOST, 1.6
    yield f"{storage.COMPACTED} at 20 MB/s: maximum", None, AT_MOST, 2.5
    yield queues.THROUGHPUT, "peer", AT_LEAST, 1.5
    yield queues.THROUGHPUT, "rabbitmq", AT_LEAST, 3.0
    for kind in "peer", "rabbitmq":
        yield f"{queues.LATENCY}, p99", kind, AT_MOST, 0.5
    yield queues.FAILOVER, None, AT_MOST, 1.0
    yield queues.WAITING_MEMORY, None, AT_MOST, 200.0
    yield queues.WAITING_THROUGHPUT, None, AT_LEAST, 0.8
    yield "node ready after start", None, AT_MOST, 1.0
    yield "cluster ready after start", None, AT_MOST, 3.0
    yield "memory of an idle node", None, AT_MOST, 60.0


def number(value):
    if value is None:
        return "–"
    return f"{value:,.0f}" if abs(value) >= 1000 else f"{value:.3g}" if abs(value) < 100 else f"{value:.0f}"


def cell(values):
    if not values:
        return "–"
    middle = number(statistics.median(values))
    return middle if len(values) == 1 else f"{middle} ({number(min(values))}–{number(max(values))})"


def is_reached(goal, own, kinds, figures):
    """None if it was not measured."""
    figure, kind, direction, bound = goal
    if kind is None:
        found = max(figures.of(figure, own), default=None) if direction == ALWAYS_AT_MOST else figures.median(figure, own)
    else:
        found = figures.ratio(figure, own, kinds[kind]) if kind in kinds else None
    if found is None:
        return None
    return found >= bound if direction == AT_LEAST else found <= bound


def goal_of(figure, own, kinds, all_goals, figures):
    """What the goal says and whether it is reached: text of two cells."""
    texts, states = [], []
    for goal in all_goals:
        name, kind, direction, bound = goal
        if name == figure:
            texts.append(f"{direction} {bound:g}" + (f" × {kinds.get(kind, kind)}" if kind else ""))
            states.append({None: "not measured", True: "yes", False: "**no**"}[is_reached(goal, own, kinds, figures)])
    return "; ".join(texts), "; ".join(states)


def markdown(figures, own, kinds, all_goals, heading, summary, calibration, pictures):
    """`kinds` says which column is the peer as it comes (peer) and the one that syncs (peer-fsync)."""
    others = [c for c in figures.columns if c != own]
    lines = [f"# {heading}", "", summary, "## Calibration", "", "| figure | median (lowest–highest) | unit |", "|---|---|---|"]
    lines += [f"| {figure} | {cell(values)} | {unit} |" for figure, (values, unit) in calibration.items()]
    lines += ["", "## Figures", "", "Medians (lowest–highest); ratios are medians of the runs' own ratios. *Reached* has a word for each goal of its row, in their order; one that is a bare number is in the row's unit.", ""]
    head = ["figure", "unit", "goal", *others, own, *(f"ratio to {c}" for c in others), "reached"]
    lines += ["| " + " | ".join(head) + " |", "|" + "---|" * len(head)]
    for figure in dict.fromkeys(figure for figure, _ in figures.values):
        goal, state = goal_of(figure, own, kinds, all_goals, figures)
        row = [figure, figures.units[figure], goal, *(cell(figures.of(figure, c)) for c in others), cell(figures.of(figure, own))]
        row += [number(figures.ratio(figure, own, c)) for c in others]
        lines.append("| " + " | ".join([*row, state]) + " |")
    if pictures:
        lines += ["", "## Pictures", ""]
        lines += [f"![{title}]({file})\n" for title, file in pictures]
    return "\n".join(lines).rstrip() + "\n"
