"""The loads, each one run of `rookery bench`."""

import json
import os
import re
import subprocess
import sys

REPLICAS = 3
WARM, ROUNDS_MAX = 0.9, 18


class LoadError(Exception):
    pass


class Loads:
    """Of one cluster and one set of topic configs."""

    def __init__(self, rookery, cluster, column, configs):
        self.rookery, self.cluster, self.column, self.configs = rookery, cluster, column, configs
        self.topics = 0

    def topic(self):
        self.topics += 1
        return "bench-" + re.sub("[^a-z0-9.]+", "-", f"{self.column} {self.topics}".lower())

    def bench(self, command, topic, *args, judged=False):
        """What the tool says; CPU and bytes written of the brokers too. Records that went wrong are an error, unless they are `judged` by whoever asks."""
        line = [self.rookery, "bench", command, "--bootstrap", self.cluster.bootstrap, "--topic", topic, "--output", "json", *map(str, args)]
        line += ["--broker-pids", ",".join(map(str, self.cluster.pids()))]
        done = subprocess.run(line, stdout=subprocess.PIPE, text=True)
        if done.returncode != 0 and not (judged and done.stdout):
            raise LoadError(f"{' '.join(line)} ended with {done.returncode}")
        return {**json.loads(done.stdout), "exit_code": done.returncode}

    def creating(self, partitions):
        args = ["--partitions", partitions, "--replication-factor", REPLICAS, "--config", "min.insync.replicas=2"]
        for config in self.configs:
            args += ["--config", config]
        return args

    def warm_up(self, seconds):
        """A JVM compiles what it runs often, for minutes: until the last two rounds were not much cheaper than those before."""
        costs = []
        while len(costs) < 3 or (min(costs[-2:]) < WARM * min(costs[:-2]) and len(costs) < ROUNDS_MAX):
            topic = self.topic()
            costs.append(self.bench("produce", topic, *self.creating(12), "--duration", f"{seconds}s")["brokers"]["cpu_s_per_gb"])
            self.bench("consume", topic)
        print(f"bench: {self.column} warmed up: {', '.join(f'{cost:.0f}' for cost in costs)} s/GB", file=sys.stderr)

    def produce(self, megabytes, size, partitions, codec):
        """Topic, and what came of writing so much as fast as it goes."""
        topic = self.topic()
        records = int(megabytes * 1e6 / size)
        return topic, self.bench("produce", topic, *self.creating(partitions), "--records", records, "--record-bytes", size, "--codec", codec)

    def consume(self, topic, size):
        return self.bench("consume", topic, "--record-bytes", size)

    def latency(self, rate, seconds, warm_up):
        """Written and read at a fixed rate."""
        return self.bench(
            "end-to-end", self.topic(), *self.creating(1), "--rate", rate, "--duration", f"{seconds}s", "--warm-up", f"{warm_up}s"
        )

    def fan_out(self, megabytes, consumers):
        return self.bench("fan-out", self.topic(), *self.creating(12), "--records", int(megabytes * 1e6 / 1024), "--consumers", consumers)


def drop_caches():
    """Whether reads come from the disk from now on; needs root."""
    try:
        os.sync()
        with open("/proc/sys/vm/drop_caches", "w") as f:
            f.write("3")
        return True
    except OSError as e:
        print(f"bench: the page cache cannot be dropped ({e}): nothing is read from a cold disk", file=sys.stderr)
        return False
