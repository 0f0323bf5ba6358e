"""The headline table, in the form of docs/reference/benchmarks.md."""

import textwrap
from collections.abc import Iterator

import bulk
import distance
import everyday
import exactly_once
import queues
import recycled
import report
import small

import security

# The suites that fill the table.
SUITES = "everyday produce consume cold small tls tmpfs recycled distance keyed queues partitions"
# Figure, kind of peer or None, direction and bound: see report.goals.
Goal = tuple[str, str | None, str, float]


def rows(keyed_figure: str, rate: int, partitions: int, has_cpu: bool) -> Iterator[tuple[str, str]]:
    """The label and the figure of each row."""
    for load in everyday.KINDS.values():
        for what in everyday.CPU, everyday.ACK_P99, everyday.WRITTEN:
            yield (load.figure(what),) * 2
    one, twelve = (bulk.Kind(1024, count, "none", bulk.LIBRARY) for count in (1, 12))
    counts = {"1 partition": one, "12 partitions": twelve}
    yield f"{rate:,} single records/s: CPU per record", f"{small.LIBRARY}: CPU per record"
    for percentile in "p50", "p99":
        yield f"{rate:,} single records/s: end-to-end {percentile}", f"{small.LIBRARY}: end to end, {percentile}"
    yield keyed_figure, keyed_figure
    for name, kind in counts.items():
        yield f"produce, {name}: throughput", f"produce throughput, {kind}"
        yield f"produce, {name}: share of the disk's limit", f"{bulk.DISK_SHARE}, {kind}"
        yield f"produce, {name}: throughput with write-back", f"{bulk.WRITTEN_BACK}, {kind}"
        yield f"produce, {name}: throughput to recycled segments", recycled.figure("produce throughput", kind)
        yield f"produce, {name}: throughput on tmpfs", f"produce throughput, {kind}, tmpfs"
        yield f"produce, {name}: CPU", f"CPU produced, {kind}"
    for round_trip in distance.ROUND_TRIPS_MS:
        label = f"produce, 1 partition, {round_trip} ms between nodes"
        yield f"{label}: throughput", distance.figure("produce throughput", round_trip)
        yield f"{label}: CPU", distance.figure("CPU produced", round_trip)
    for label, source in ("consume recent records", bulk.RECENT), ("consume from a cold disk", bulk.COLD):
        for readers in "", f" {bulk.TOGETHER}":
            for name, kind in counts.items():
                if source == bulk.COLD or not has_cpu:  # otherwise the client sets the throughput
                    yield f"{label}{readers}, {name}: throughput", f"consume throughput {source}{readers}, {kind}"
                yield f"{label}{readers}, {name}: CPU", f"CPU consumed {source}{readers}, {kind}"
    for action in "produce", "consume":
        for what in "throughput", "CPU":
            yield f"{action} over TLS with SCRAM: {what}", security.tls_figure(action, what, bulk.LIBRARY)
    yield f"queue at {rate:,} records/s: p99", f"{queues.LATENCY}, p99"
    yield "memory of an idle node", small.IDLE_MEMORY
    yield "memory of a node under bulk load", bulk.MEMORY
    for figure in "broker restarted, to ready", "controller killed, to new leaders", "idle CPU, busiest node":
        yield (f"{partitions:,} partitions: {figure}",) * 2


def warmth(figures: report.Figures, peer: str) -> Iterator[str]:
    """Says how warm a JVM was."""
    loads = {"bulk loads": bulk.COMPILING, "TLS": security.COMPILING, "single records": small.COMPILING[small.LIBRARY]}
    loads["transactions"] = exactly_once.COMPILING
    loads |= {f"the load {name}": load.figure(everyday.COMPILING) for name, load in everyday.KINDS.items()}
    shares = [f"{share:.0f}% with {name}" for name, figure in loads.items() if (share := figures.median(figure, peer))]
    if shares:
        yield f"The JIT compilers' share of {peer}'s CPU was {', '.join(shares)}."


def table(
    figures: report.Figures, own: str, kinds: dict[str, str], goals: list[Goal], labelled: list[tuple[str, str]]
) -> list[str]:
    """Has the rows that were measured. A figure or ratio that misses a goal has a dagger."""
    peer = kinds.get("peer") if kinds.get("peer") != own else None
    head = ["figure", *([peer, own, f"÷ {peer}"] if peer else [own]), "goal"]
    lines = ["| " + " | ".join(head) + " |", "|" + "---|" * len(head)]

    def cell(figure: str, kind: str | None, values: list[float]) -> str:
        relevant = [goal for goal in goals if goal[:2] == (figure, kind)]
        is_missed = any(report.is_reached(goal, own, kinds, figures) is False for goal in relevant)
        return f"{report.cell(values)} †" if is_missed else str(report.cell(values))

    def row(label: str, figure: str, kind: str, other: str | None) -> str:
        cells = [cell(figure, None, figures.of(figure, own))]
        if peer:
            ratios = cell(figure, kind, figures.ratios(figure, own, other))
            cells = [report.cell(figures.of(figure, other)), *cells, ratios]
        bounds = [
            f"{direction} {bound:g}{'×' if against else ''}"
            for name, against, direction, bound in goals
            if name == figure and (against is None or (peer and against == kind))
        ]
        return "| " + " | ".join([f"{label}, {figures.units[figure]}".removesuffix(", "), *cells, "; ".join(bounds)]) + " |"

    for label, figure in labelled:
        if figures.of(figure, own) or figures.of(figure, peer):
            lines.append(row(label, figure, "peer", peer))
        if peer and figures.of(figure, rabbitmq := kinds.get("rabbitmq")):
            lines.append(row(f"{label}, with {rabbitmq} in place of {peer}", figure, "rabbitmq", rabbitmq))
    return lines if lines[2:] else []


def markdown(command: str, notes: list[str], table_lines: list[str], chart: tuple[str, str] | None) -> str:
    def wrap(text: str) -> str:
        return textwrap.fill(text, 120, break_long_words=False, break_on_hyphens=False)

    legend = (
        "The everyday loads use the Java client and keyed JSON, and their CPU omits JIT compilation. The others use"
        " franz-go and uncompressed records of 1 KiB. Cells show the median (lowest–highest) of the runs,"
        " and each ratio is from one run. † marks a missed goal."
    )
    parts = [f"```sh\n{command}\n```", wrap(" ".join(notes))]
    if table_lines:
        parts += [wrap(legend), "\n".join(table_lines)]
    if chart:
        parts.append(f"![{chart[0]}]({chart[1]})")
    return "\n\n".join(parts) + "\n"
