"""The balancer in mode `full`: five brokers, with all data and traffic on the first three.

Two topics take the same number of records per second, so the partitions of the smaller one are three times as busy.
The latency is that of the busy partitions, which move themselves.
"""

import json
import statistics
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from clusters import LoadError
from exactly_once import Figure
from loads import Loads
from operations import Api

BUSY_PARTITIONS = 12
QUIET_PARTITIONS = 36
TIMEOUT_SECONDS = 1800
SETTINGS = {
    "interval.ms": 1000,
    "load.window.ms": 10_000,
    "imbalance.duration.ms": 2000,
    "settle.ms": 0,
    "imbalance.min.bytes": 1_000_000,
    "imbalance.min.bytes.per.second": 1000,
}
METRICS = {
    "leader_bytes_per_second": "balancer: highest leader traffic against the mean",
    "written_bytes_per_second": "balancer: most bytes written against the mean",
    "stored_bytes": "balancer: most bytes stored against the mean",
}
FURTHER_MOVES = "balancer: further moves, without a cooldown"
BYTES_ERROR = "balancer: error of the forecast of bytes"
DURATION_ERROR = "balancer: error of the forecast of the duration"
LATENCY = "balancer: produce p99 during moves against before and after"
LIMITS = {**dict.fromkeys(METRICS.values(), 1.2), FURTHER_MOVES: 0, BYTES_ERROR: 20, DURATION_ERROR: 20, LATENCY: 1.5}


def configure(load: Loads, settings: dict[str, Any]) -> None:
    load.command("config", "set", "broker", "all", *(f"balancer.{name}={value}" for name, value in settings.items()))


def get(load: Loads, path: str = "") -> Any:
    return json.loads(Api(load.cluster).get(f"/admin/v1/balancer{path}"))


def peaks(plan: Any, suffix: str = "") -> Iterator[Figure]:
    """From the load that the brokers have measured, not from the plan's prediction."""
    for field, figure in METRICS.items():
        values = [broker["before"][field] for broker in plan["brokers"]]
        yield figure + suffix, max(values) / statistics.mean(values), ""


def wait_for(load: Loads, *, moving: bool, seconds: float) -> float:
    """Returns the time at which the balancer is, or is no longer, moving."""
    end = time.monotonic() + seconds
    while ((status := get(load))["state"] == "moving") != moving:
        if time.monotonic() > end:
            raise LoadError(f"after {seconds} s the balancer is {status['state']}: {status['reason']}")
        time.sleep(0.2)
    return time.monotonic()


def time_moves(load: Loads) -> float:
    """Seconds from the first move to the last."""
    begin = wait_for(load, moving=True, seconds=30)
    while True:
        end = wait_for(load, moving=False, seconds=TIMEOUT_SECONDS)
        # The next plan may have more to do.
        time.sleep(2 * SETTINGS["interval.ms"] / 1000)
        if get(load)["state"] != "moving":
            return end - begin


def measure(load: Loads, topic: str, rate: int, seconds: int) -> Iterator[Figure]:
    def p99(duration: float) -> float:
        args = "--rate", rate, "--warm-up", "1s", "--duration", f"{round(duration * 1000)}ms"
        return float(load.bench("produce", topic, *args)["produced"]["ack_ms"]["p99"])

    # The averages must forget the burst that filled the topics.
    configure(load, {**SETTINGS, "load.window.ms": 1})
    p99(3)
    configure(load, SETTINGS)
    before = p99(seconds)
    plan = get(load, "/plan")
    forecast = plan["duration_ms"] / 1000
    yield from peaks(plan, ", before")

    configure(load, {"mode": "full"})
    with ThreadPoolExecutor() as pool:
        moving = pool.submit(time_moves, load)
        during = [p99(forecast + SETTINGS["imbalance.duration.ms"] / 1000)]
        while get(load)["state"] == "moving" and not moving.done():
            during.append(p99(max(5, forecast / 2)))
        while not moving.done():
            p99(1)
        took = moving.result()
    done = get(load)
    yield "balancer: moves", done["completed"], ""
    yield "balancer: copied", done["copied_bytes"] / 1e6, "MB"
    yield "balancer: duration", took, "s"
    yield "balancer: forecast of the duration", forecast, "s"
    yield BYTES_ERROR, abs(plan["bytes"] / max(done["copied_bytes"], 1) - 1) * 100, "%"
    yield DURATION_ERROR, abs(forecast / took - 1) * 100, "%"

    configure(load, {"cooldown.ms": 0})
    after = p99(seconds)
    last = get(load)
    yield from peaks(get(load, "/plan"))
    yield FURTHER_MOVES, last["completed"] + last["running"] + last["pending"] - done["completed"], ""
    for when, latency in ("before", before), ("during", max(during)), ("after", after):
        yield f"balancer: produce p99 {when} moves", latency, "ms"
    yield LATENCY, max(during) / statistics.mean([before, after]), ""


def suite(load: Loads, megabytes: int, copy_mb_per_second: int, rate: int, seconds: int) -> Iterator[Figure]:
    busy, _ = load.produce(megabytes / 2, 1024, BUSY_PARTITIONS, "none")
    quiet, _ = load.produce(megabytes / 2, 1024, QUIET_PARTITIONS, "none")
    for node in 4, 5:
        load.cluster.run("up", node)
    configure(load, {"bytes.per.second": copy_mb_per_second * 1_000_000})
    load.cluster.until_disks_rest()
    command = [load.rookery, "bench", "produce", "--bootstrap", load.cluster.bootstrap, "--topic", quiet, "--quiet"]
    with subprocess.Popen([*command, "--rate", str(rate), "--duration", "2h"], stdout=subprocess.DEVNULL) as background:
        try:
            yield from measure(load, busy, rate, seconds)
            if background.poll() is not None:
                raise LoadError(f"the background producer ended with {background.returncode}")
        finally:
            background.kill()
