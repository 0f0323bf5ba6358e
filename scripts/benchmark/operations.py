"""What an operator waits for: many topics, their lists, a broker more; and what it costs to be watched."""

import http.client
import json
import os
import subprocess
import sys
import threading
import time

from clusters import LoadError
from loads import REPLICAS
from processes import cpu_seconds

LOOKS = 5
SCRAPES = 100
SCRAPE_EVERY = 15  # seconds, as Prometheus is often told to
OVERLOAD_TIMES = 10
CLOSED_LOOP, OPEN_LOOP = "overload, closed loop", "overload, open loop"
LARGE, SMALL = "overload, 1,000 producers of large batches", "overload, 1,000 producers of small batches"


def create_topics(python, cluster, count, partitions):
    """Seconds from one request for so many topics until it is answered, and until every partition has a leader."""
    line = [python, "tests/clients/confluent.py", "topics", str(count), str(partitions)]
    told = subprocess.run(line, env={**os.environ, "BOOTSTRAP": cluster.bootstrap}, check=True, stdout=subprocess.PIPE, text=True).stdout
    answered, led = told.split()
    return float(answered), float(led)


class Api:
    """The HTTP API of a cluster's first node, on one connection."""

    def __init__(self, cluster):
        self.connection = http.client.HTTPConnection("127.0.0.1", cluster.http_port, timeout=120)

    def get(self, path):
        self.connection.request("GET", path)
        answer = self.connection.getresponse()
        body = answer.read()
        if answer.status != 200:
            raise LoadError(f"GET {path}: {answer.status} {body[:200]}")
        return body


def list_topics(cluster):
    """Milliseconds of each page of the list of all topics, and how many topics they have."""
    api, took, topics = Api(cluster), [], 0
    cluster_id = json.loads(api.get("/v3/clusters"))["data"][0]["cluster_id"]
    path = f"/v3/clusters/{cluster_id}/topics"
    while path:
        begin = time.perf_counter()
        page = json.loads(api.get(path))
        took.append((time.perf_counter() - begin) * 1000)
        topics += len(page["data"])
        following = page["metadata"]["next"]
        path = following and "/" + following.split("/", 3)[3]
    return took, topics


def scraping(cluster):
    """Percent of a core that an idle node spends on a look at its metrics every 15 s."""
    api, pid = Api(cluster), cluster.pids()[0]
    api.get("/metrics")

    def spent(act):
        begin, cpu = time.monotonic(), cpu_seconds(pid)
        act()
        return cpu_seconds(pid) - cpu, time.monotonic() - begin

    scraped, took = spent(lambda: [api.get("/metrics") for _ in range(SCRAPES)])
    idle, rested = spent(lambda: time.sleep(10))
    return (scraped - idle / rested * took) / SCRAPES / SCRAPE_EVERY * 100


def p99(load, rate, seconds, warm_up=0):
    """Of acknowledgements at a fixed rate, in milliseconds."""
    args = [*load.creating(3), "--rate", rate, "--duration", f"{seconds}s", "--warm-up", f"{warm_up}s"]
    return load.bench("produce", load.topic(), *args)["produced"]["ack_ms"]["p99"]


def add_broker(rookery, cluster, load, megabytes, throttle, rate, seconds, warm_up):
    """Seconds until a new broker has its share of a cluster full of records, and the p99 of acknowledgements meanwhile, and before and after."""
    load.produce(megabytes, 1024, 12, "none")
    # Nothing of that is still being written away.
    time.sleep(seconds)
    otherwise = [p99(load, rate, seconds, warm_up) for _ in range(LOOKS)]
    cluster.run("up", REPLICAS + 1)
    command = [rookery, "reassign", "balance", "--throttle", throttle, "--http", f"http://127.0.0.1:{cluster.http_port}"]
    begin, over = time.monotonic(), []

    def move():
        done = subprocess.run(command, stdout=subprocess.PIPE, text=True)
        over.append((time.monotonic() - begin, done.returncode))

    mover, meanwhile = threading.Thread(target=move), []
    mover.start()
    while mover.is_alive():
        meanwhile.append(p99(load, rate, seconds, warm_up))
    took, status = over[0]
    if status != 0:
        raise LoadError(f"{' '.join(command)} ended with {status}")
    # The others give back the space of what has left them.
    cluster.until_disks_rest()
    otherwise += [p99(load, rate, seconds, warm_up) for _ in range(LOOKS)]
    return took, meanwhile, otherwise


def overload(cluster, load, megabytes, in_flight, rate, seconds):
    """Far more than the disks take, with so many MiB under way: what that does to the cluster, and how soon it is over."""
    _, found = load.produce(megabytes, 1024, 12, "none")
    most, before = found["produced"], p99(load, rate, seconds)
    # An open loop goes on until all that was due is written: for about `seconds`.
    due = "--rate", int(OVERLOAD_TIMES * most["records_per_s"]), "--duration", f"{seconds * 1000 // OVERLOAD_TIMES}ms"
    closed, under_way = ("--duration", f"{seconds}s", "--producers"), ("--in-flight", f"{in_flight}MiB")
    overloads = {
        CLOSED_LOOP: (*closed, 10, *under_way),
        OPEN_LOOP: (*due, "--producers", 100, *under_way),
        LARGE: (*closed, 1000, "--batch-bytes", 1_000_000, "--linger", "1s", "--in-flight", "1000MiB"),
        # Too small for their connections to be muted.
        SMALL: (*closed, 1000, "--batch-bytes", "6KiB", "--request-bytes", "6KiB", *under_way),
    }
    for name, wanted in overloads.items():
        told, topic = json.loads(Api(cluster).get("/admin/v1/events?limit=1"))["events"][0]["number"], load.topic()
        result = load.bench("produce", topic, *load.creating(12), *wanted, judged=True)
        after = [p99(load, rate, 2) for _ in range(5)]
        # A topic was created for each load; everything else would be an alarm: somebody suspected, fenced, elected, out of sync.
        events = json.loads(Api(cluster).get(f"/admin/v1/events?limit=1000&after={told}"))["events"]
        alarms = [event["what"] for event in events if event["kind"] != "topics_created"]
        for alarm in alarms[:10]:
            print(f"bench: meanwhile {alarm}", file=sys.stderr)
        produced, read = result["produced"], load.bench("consume", topic, "--verify")["consumed"]["read"]
        yield f"{name}: throughput, of the most", produced["mb_per_s"] / most["mb_per_s"], ""
        # In the open loop from when a record was due: most of it in the producers' own queues.
        yield f"{name}: longest acknowledgement", produced["ack_ms"]["max"] / 1000, "s"
        yield f"{name}: batches sent again", produced["retried_batches"], ""
        yield f"{name}: memory of a node", result["brokers"]["anonymous_mb_max"], "MB"
        yield f"{name}: records not acknowledged in the end", produced["unacknowledged"] + produced["unsent"], ""
        yield f"{name}: records more or fewer than acknowledged", abs(read - produced["acknowledged"]), ""
        yield f"{name}: suspicions, elections and other alarms", len(alarms), ""
        yield f"{name}: until the p99 is no more than twice that before", next((2 * (n + 1) for n, now in enumerate(after) if now <= 2 * before), 1000), "s"
