"""What retention costs, how soon the space of what is deleted comes back, and how much disk is used beside what lives."""

import concurrent.futures
import time

from clusters import NODES

PARTITIONS = 12
# Disk against live records. Beside them there may be a write-ahead log, and a file that is partly dead.
LIVE_MAX, BESIDE_MB = 1.3, 64
DELETED_WITHIN, PATIENCE = 20, 300  # seconds


def until_disk_is_back(cluster, live_mb):
    """Seconds until no node has much more than so many MB; `PATIENCE` if that does not come."""
    begin = time.monotonic()
    while most_mb(cluster) > live_mb * LIVE_MAX + BESIDE_MB and time.monotonic() - begin < PATIENCE:
        time.sleep(0.5)
    return time.monotonic() - begin


def most_mb(cluster):
    return max(cluster.records_mb(node + 1) for node in range(NODES))


def write(load, topic, configs, *how_much):
    more = [word for config in configs for word in ("--config", config)]
    return load.bench("produce", topic, *load.creating(PARTITIONS), *more, *how_much)["produced"]


def turning_over(cluster, load):
    """A closed loop while nothing is deleted, and another while retention deletes all that the first one wrote: for as long as that takes."""
    span, first, topic = ("--duration", f"{DELETED_WITHIN}s"), load.topic(), load.topic()
    alone = write(load, first, [], *span)
    stored, begin = most_mb(cluster), time.monotonic()
    load.command("config", "set", "topic", first, "retention.ms=1000")
    while most_mb(cluster) > stored - BESIDE_MB and time.monotonic() - begin < PATIENCE:
        time.sleep(0.2)
    kept = write(load, topic, [], *span)
    yield "throughput while retention deletes, of that without", kept["mb_per_s"] / alone["mb_per_s"], ""
    until_disk_is_back(cluster, kept["bytes"] / 1e6)
    yield "disk is back after retention by time", time.monotonic() - begin, "s"
    quarter = kept["bytes"] // 4
    load.command("config", "set", "topic", topic, f"retention.bytes={quarter // PARTITIONS}")
    yield "disk is back after retention by size", until_disk_is_back(cluster, quarter / 1e6), "s"
    load.delete_topics()


def side_by_side(cluster, load, megabytes):
    """Two topics are written at once, and one of them is deleted."""
    for what, configs in ("in one retention class", []), ("in two retention classes", ["retention.ms=-1"]):
        stays, goes, records = load.topic(), load.topic(), ("--records", int(megabytes * 1e6 / 1024))
        with concurrent.futures.ThreadPoolExecutor() as pool:
            other = pool.submit(write, load, goes, [], *records)
            live_mb = write(load, stays, configs, *records)["bytes"] / 1e6
            other.result()
        load.delete_topic(goes)
        yield f"disk is back after one of two topics was deleted, {what}", until_disk_is_back(cluster, live_mb), "s"
        cluster.until_disks_rest()
        yield f"disk against live records, {what}", most_mb(cluster) / live_mb, ""
        load.delete_topics()
