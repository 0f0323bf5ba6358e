"""The suite `keyed`: acknowledgement latency against offered load, with random keys on many partitions."""

import math
import os
import statistics
import time
from collections.abc import Iterator
from dataclasses import dataclass

import free_memory
import pictures
from bulk import Keep
from calibration import STOLEN, steal_meter
from exactly_once import Figure, create, run
from loads import REPLICAS, Loads

P99_LIMIT_MS = 20
LEAD_IN_SECONDS = 2
BISECTIONS = 3
WARM_UP_RATE = 4000
# The share of its schedule by which a sustained step may finish late.
OVERRUN_MAX = 0.05
SUSTAINED, GENERATOR_LATE, NOT_SUSTAINED = "sustained", "load generator late", "not sustained"
MARKS = {SUSTAINED: "●", GENERATOR_LATE: "△", NOT_SUSTAINED: "×"}


@dataclass(frozen=True)
class Step:
    """One open loop. Times are in ms, from each record's scheduled time or the generator's later wake-up."""

    rate: int
    achieved_rate: float
    p50: float
    p99: float
    # Until the client library takes the record. It blocks when 100,000 are unacknowledged.
    generator_p99: float
    # The percentage of the processors that the host took.
    stolen: float = 0

    @property
    def is_sustained(self) -> bool:
        """A growing backlog also raises the median, which a single stall at the end does not."""
        return self.achieved_rate * (1 + OVERRUN_MAX) >= self.rate or self.p50 < P99_LIMIT_MS

    @property
    def passes(self) -> bool:
        return self.is_sustained and self.p99 < P99_LIMIT_MS

    @property
    def outcome(self) -> str:
        is_late = not self.passes and self.generator_p99 >= self.p99 / 2
        if self.is_sustained:
            return GENERATOR_LATE if is_late else SUSTAINED
        # A slow broker blocks the generator too, but only after a long wait in the library.
        return GENERATOR_LATE if is_late and self.p99 - self.generator_p99 < P99_LIMIT_MS else NOT_SUSTAINED


def highest(steps: list[Step]) -> int:
    return max((step.rate for step in steps if step.passes), default=0)


def first_miss(steps: list[Step]) -> Step | None:
    """The lowest step above all that pass."""
    return min((step for step in steps if step.rate > highest(steps)), key=lambda step: step.rate, default=None)


def highest_figure(partitions: int) -> str:
    return f"highest keyed load on {partitions:,} partitions with a p99 under {P99_LIMIT_MS} ms"


class Suite:
    """Collects the steps of all clusters and runs."""

    def __init__(self, partitions: int, rates: list[int], seconds: int) -> None:
        self.partitions, self.rates, self.seconds = partitions, sorted(rates), seconds
        self.runs: dict[str, list[list[Step]]] = {}

    def step(self, load: Loads, topic: str, rate: int, seconds: int) -> Step:
        scheduled = LEAD_IN_SECONDS + seconds
        os.sync()
        flags = {"partitions": self.partitions, "keys": self.partitions, "rate": rate, "topic": topic}
        with free_memory.supplied(REPLICAS * rate * scheduled / 1000):
            start, stolen = time.monotonic(), steal_meter()
            found = run(load, "updates", warm_up=f"{LEAD_IN_SECONDS}s", duration=f"{seconds}s", **flags)
            achieved = rate * scheduled / (time.monotonic() - start)
            return Step(rate, achieved, found["p50"], found["p99"], found["p99 of the load's own delay"], stolen())

    def warm_up(self, load: Loads, seconds: int) -> str:
        """Loads a new topic, and returns it. Even without `seconds`, every partition is replicated and written."""
        topic = create(load, self.partitions)
        run(load, "await-leaders", topic=topic, duration="180s")
        run(load, "keyed", topic=topic, partitions=self.partitions, records=2 * self.partitions, rate=0)
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.step(load, topic, WARM_UP_RATE, min(seconds, self.seconds))
        return topic

    def measure(self, load: Loads, topic: str, keep: Keep) -> Iterator[Figure]:
        """Raises the rate until one is not sustained, and narrows down where the p99 passes its limit."""
        steps: list[Step] = []

        def offer(rate: int) -> Step:
            step = self.step(load, topic, rate, self.seconds)
            keep("keyed", {**vars(step), "outcome": step.outcome})
            steps.append(step)
            return step

        for rate in self.rates:
            step = offer(rate)
            if not step.is_sustained:
                step = offer(rate)  # so that one stall does not end the run
            yield f"keyed load of {rate:,} records/s: p99", step.p99, "ms"
            yield f"keyed load of {rate:,} records/s: p99 of the generator's delay", step.generator_p99, "ms"
            yield f"keyed load of {rate:,} records/s: {STOLEN}", step.stolen, "%"
            # Higher rates leave background work behind, so the search must come before them.
            if highest(steps) and (miss := first_miss(steps)) and miss.rate == rate:
                for _ in range(BISECTIONS):
                    offer(round(math.sqrt(highest(steps) * (first_miss(steps) or miss).rate)))
            if not step.is_sustained:
                break
        self.runs.setdefault(load.cluster.name, []).append(steps)
        yield highest_figure(self.partitions), highest(steps), "records/s"

    def caveats(self) -> Iterator[str]:
        """Names the runs whose highest load is only a bound."""
        for column, runs in self.runs.items():
            misses = [first_miss(steps) for steps in runs]
            counts = {
                "met the limit at no rate, which counts as 0": [highest(steps) for steps in runs].count(0),
                "met the limit at the highest rate offered": misses.count(None),
                "first missed the limit mostly through the load generator's delay": sum(
                    miss.outcome == GENERATOR_LATE for miss in misses if miss
                ),
            }
            for what, count in counts.items():
                if count:
                    yield f"In {count} of {len(runs)} keyed runs, {column} {what}."

    def chart(self, title: str) -> str:
        """A mark for every step, and a line through the medians of the rates that most runs sustained."""
        lines, marks = [], []
        for column, column_runs in self.runs.items():
            steps = [step for run_steps in column_runs for step in run_steps]
            marks += [(column, step.rate, step.p99, MARKS[step.outcome]) for step in steps]
            medians = []
            for rate in sorted({step.rate for step in steps}):
                offered = [step for step in steps if step.rate == rate]
                if 2 * sum(step.is_sustained for step in offered) > len(column_runs):
                    medians.append((rate, statistics.median(step.p99 for step in offered)))
            lines.append((column, medians))
        key = "   ".join(f"{mark} {outcome}" for outcome, mark in MARKS.items())
        return str(pictures.latency_by_load(title, lines, marks, key, P99_LIMIT_MS))
