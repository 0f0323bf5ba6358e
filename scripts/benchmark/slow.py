"""Acknowledgements that took long, and whether a disk did, by what the nodes say in their logs."""

import bisect
import collections
import datetime
import re

# Told by the nodes at these levels: produces above 50 ms, and commits above 10 ms with the part that was the disk's sync.
LOG_LEVEL = "info,openraft=error,rookery::handlers::produce=debug,rookery::storage::rocksdb::commit=debug"
UNITS = {"ns": 1e-9, "µs": 1e-6, "ms": 1e-3, "s": 1.0}
LINE = re.compile(r"^(\S+Z) +DEBUG \S+: slow (produce|commit) (.*)$")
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


Slow = collections.namedtuple("Slow", "took longest_sync all_syncs")


def explains(disk, took):
    return took - disk <= max(REST, took * REST_PART)


def within(syncs, begin, end):
    """Seconds between the two of the sync that has most of them, and in which any disk was syncing. Syncs are in the order of their beginnings."""
    longest, covered, counted = 0, 0, begin
    for since, until in syncs:
        since, until = max(since, begin), min(until, end)
        longest = max(longest, until - since)
        covered += max(0, until - max(since, counted))
        counted = max(counted, until)
    return longest, covered


def acknowledgements(paths, since):
    """Those that took long after that time, with the disks' part in each."""
    nodes = [read(path) for path in paths]
    # A commit ends with its sync.
    syncs = sorted((at - took["synced"], at) for node in nodes for at, took in node["commit"])
    longest = max((until - begin for begin, until in syncs), default=0)
    found = []
    for at, took in sorted((at, took["took"]) for node in nodes for at, took in node["produce"]):
        if at - took >= since:
            near = syncs[bisect.bisect(syncs, (at - took - longest,)) : bisect.bisect(syncs, (at,))]
            found.append(Slow(took, *within(near, at - took, at)))
    return found
