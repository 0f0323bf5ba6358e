"""The suite for small requests and idle cost, on Kafka brokers and NATS JetStream."""

import functools
import os
import sys
import time
from collections.abc import Iterator

import free_memory
import processes
from bulk import Keep
from calibration import STOLEN, steal_meter
from clusters import Nats
from exactly_once import Figure, create, run_metered
from loads import REPLICAS, Loads

IN_FLIGHT = 256
# Covers three replicas of 60,000 records per second.
TOUCHED_MB_PER_SECOND = 200
# Seconds of each load that are not measured.
LEAD_IN = 0.5
# The library is franz-go, or nats.go for NATS.
LIBRARY, TOOL = "single records, Go client", "single records, rookery bench"
THROUGHPUT = f"records of 1 KiB with {IN_FLIGHT} in flight, Go client"
COMPILING = {client: f"{client}: share of JIT compilation in the CPU" for client in (LIBRARY, TOOL)}
IDLE_CPU = "CPU of an idle node"
IDLE_MEMORY = "resident memory of a new, idle node"


class Suite:
    """All loads use one partition, because a JVM is warm only in the roles that it has had."""

    def __init__(self, load: Loads, rate: int) -> None:
        self.load, self.rate = load, rate
        self.pids: list[int] = load.cluster.pids()
        is_nats = isinstance(load.cluster, Nats)
        self.topic = "bench" if is_nats else create(load, 1)
        self.clients = [LIBRARY] if is_nats else [LIBRARY, TOOL]
        self.go = functools.partial(run_metered, load, pids=self.pids, topic=self.topic, nats=is_nats)
        self.go("small-latency", duration="10ms")  # waits until the partition is replicated

    def open_loop(self, client: str, seconds: float, keep: Keep | None = None) -> dict[str, float]:
        if client == LIBRARY:
            return self.go("small-latency", rate=self.rate, warm_up=f"{LEAD_IN}s", duration=f"{seconds}s")
        timing = ["--rate", self.rate, "--warm-up", f"{1000 * LEAD_IN:.0f}ms", "--duration", f"{1000 * seconds:.0f}ms"]
        result = self.load.bench("end-to-end", self.topic, *timing)
        if keep:
            keep("open loop", result)
        latency = result["consumed"]["end_to_end_ms"]
        found = {"records": result["consumed"]["read"], "batches": result["consumed"]["batches"]}
        if self.pids:
            found["cpu_s_per_record"] = result["brokers"]["cpu_s"] / result["produced"]["records"]
        return found | {"p50": latency["p50"], "p99": latency["p99"]}

    def throughput(self, seconds: float) -> float:
        found = self.go("small-throughput", in_flight=IN_FLIGHT, warm_up=f"{LEAD_IN}s", duration=f"{seconds}s")
        return found["per_second"]

    def warm_up(self, seconds: int) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            compiling = processes.jit_meter(self.pids)
            self.throughput(1)
            results = [self.open_loop(client, 4) for client in self.clients]
            progress = "p99 of " + " and ".join(f"{found['p99']:.1f}" for found in results) + " ms"
            if self.pids:
                costs = [f"{1e6 * found['cpu_s_per_record']:.0f}" for found in results]
                progress = f"{' and '.join(costs)} µs per record, {compiling():.0f} % JIT"
            print(f"bench: {self.load.column} is warming up: {progress}", file=sys.stderr)

    def idle(self, seconds: float) -> Iterator[Figure]:
        used = processes.cpu_meter(self.pids)
        time.sleep(seconds)
        yield IDLE_CPU, used() / len(self.pids), "% of a core"

    def loaded(self, seconds: int, keep: Keep) -> Iterator[Figure]:
        os.sync()
        for client in self.clients:
            with free_memory.supplied(2 * REPLICAS * self.rate * seconds / 1000):  # NATS writes a record twice
                compiling, stolen = processes.jit_meter(self.pids), steal_meter()
                found = self.open_loop(client, seconds, keep)
            yield f"{client}: {STOLEN}", stolen(), "%"
            if self.pids:
                yield f"{client}: CPU per record", 1e6 * found["cpu_s_per_record"], "µs"
                yield COMPILING[client], compiling(), "%"
            for percentile in "p50", "p99":
                yield f"{client}: end to end, {percentile}", found[percentile], "ms"
            yield f"{client}: records per batch", found["records"] / found["batches"], ""
        if self.pids:
            yield "resident memory with single records", processes.resident_mb(self.pids), "MB"
        # Tracing slows the brokers down, so it has loads of its own.
        for client in self.clients if self.pids and processes.can_count_system_calls() else []:
            counts = processes.system_calls(self.pids, functools.partial(self.open_loop, client, seconds / 4))
            for name, count in counts.items():
                yield f"{client}: {name} per record", count, ""
        with free_memory.supplied(TOUCHED_MB_PER_SECOND * seconds / 2):
            yield THROUGHPUT, self.throughput(seconds / 2), "1/s"
