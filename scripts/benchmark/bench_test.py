#!/usr/bin/env python3
"""Tests the setup and the report of scripts/bench, without starting a cluster."""

import collections
import contextlib
import datetime
import io
import os
import runpy
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

SCRIPT = str(Path(__file__).resolve().parents[1] / "bench")


class Setup(unittest.TestCase):
    def bench(self, **variables: str) -> Any:
        stack = contextlib.ExitStack()
        self.addCleanup(stack.close)
        self.folder = stack.enter_context(tempfile.TemporaryDirectory())
        environment = {"PATH": os.environ["PATH"], "REPORT": self.folder, **variables}
        stack.enter_context(mock.patch.dict(os.environ, environment, clear=True))
        with mock.patch("subprocess.check_output", return_value="nats-server: v1.2.3\n"):
            bench = runpy.run_path(SCRIPT)["Bench"](self.folder, [])
        stack.enter_context(bench.lines)
        stack.enter_context(bench.raw)
        return bench

    def test_the_defaults_compare_with_kafka_and_nats(self) -> None:
        bench = self.bench()
        self.assertEqual([cluster.name for cluster in bench.restarted], ["Rookery", "NATS 1.2.3"])
        self.assertEqual([cluster.name for cluster in bench.lasting], ["Kafka"])

    def test_optional_clusters(self) -> None:
        bench = self.bench(BASELINE="old", RABBITMQ="rabbitmq-server", NATS="", PEER_CLUSTER="")
        names = [cluster.name for cluster in (*bench.restarted, *bench.lasting, *bench.queue_peers)]
        self.assertEqual(names, ["Rookery", "Rookery baseline", "RabbitMQ"])

    def test_the_table_has_the_ratios_of_each_run_and_marks_a_miss(self) -> None:
        bench = self.bench(RUNS="3")
        bench.calibration = collections.defaultdict(lambda: ([1], ""))
        for column, costs in {"Rookery": (1, 2, 6), "Kafka": (10, 5, 20)}.items():
            for run, cost in enumerate(costs):
                bench.figures.add("CPU produced, 1024 B, 12 partitions, none, franz-go", column, run, cost, "s/GB")
        with contextlib.redirect_stdout(io.StringIO()):
            bench.write(datetime.datetime.now().astimezone())
        table = Path(self.folder, "comparison.md").read_text()
        self.assertIn("| 10 (5–20) | 2 (1–6) | **0.3 (0.1–0.4)** |", table)
        self.assertIn("smoke", table)


if __name__ == "__main__":
    unittest.main()
