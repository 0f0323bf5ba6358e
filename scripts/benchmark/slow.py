"""Acknowledgements that took long, and whether a disk did, by what the nodes say in their logs."""

import bisect
import datetime
import re

# Told by the nodes at these levels: produces above 50 ms, and commits above 10 ms with the part that was the disk's sync.
LOG_LEVEL = "info,openraft=error,rookery::handlers::produce=debug,rookery::storage::rocksdb::commit=debug"
UNITS = {"ns": 1e-9, "µs": 1e-6, "ms": 1e-3, "s": 1.0}
LINE = re.compile(r"^(\S+Z) +DEBUG \S+: a slow (produce|commit) (.*)$")
DURATION = re.compile(r"(\w+)=([\d.]+)(ns|µs|ms|s)\b")
COLOUR = re.compile(r"\x1b\[[\d;]*m")
# The rest of a produce is the network, the CPU, and the other replicas' turn to fetch: a fifth of it, or 15 ms.
REST_PART, REST = 0.2, 0.015


def read(path):
    """Produces and commits of one node: when each ended, in seconds, and its durations."""
    found = {"produce": [], "commit": []}
    with open(path, errors="replace") as f:
        for line in f:
            told = LINE.match(COLOUR.sub("", line))
            if told:
                at = datetime.datetime.fromisoformat(told[1].replace("Z", "+00:00")).timestamp()
                took = {name: float(number) * UNITS[unit] for name, number, unit in DURATION.findall(told[3])}
                found[told[2]].append((at, took))
    return found


def merged(syncs):
    """The times in which some disk was syncing, in order and apart."""
    times = []
    for since, until in sorted(syncs):
        if times and since <= times[-1][1]:
            times[-1][1] = max(times[-1][1], until)
        else:
            times.append([since, until])
    return times


def covered(times, begin, end):
    """Seconds of those times between the two."""
    first, last = bisect.bisect(times, begin, key=lambda time: time[1]), bisect.bisect(times, end, key=lambda time: time[0])
    return sum(min(until, end) - max(since, begin) for since, until in times[first:last])


def explained(paths, since):
    """How many acknowledgements took long after that time, and those that no disk explains: when, how long, and how much of it disks had."""
    nodes = [read(path) for path in paths]
    # A commit ends with its sync.
    syncs = merged((at - took["synced"], at) for node in nodes for at, took in node["commit"])
    slow, rest = 0, []
    for at, took in sorted((at, took["took"]) for node in nodes for at, took in node["produce"]):
        if at - took < since:
            continue
        slow += 1
        disk = covered(syncs, at - took, at)
        if took - disk > max(REST, took * REST_PART):
            rest.append((at, took, disk))
    return slow, rest
