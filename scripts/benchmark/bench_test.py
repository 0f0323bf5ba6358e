#!/usr/bin/env python3
"""Tests the setup, the keyed search and the report of scripts/bench, without starting a cluster."""

import collections
import contextlib
import datetime
import io
import itertools
import os
import runpy
import sys
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

sys.dont_write_bytecode = True

import bulk
import clusters
import everyday
import first_record
import keyed
import processes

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

    def test_transactions_warm_the_peer_up_once_and_keep_it_for_all_runs(self) -> None:
        bench, events = self.bench(SUITES="transactions", RUNS="2", SETTLE="0"), []

        def started(cluster: Any) -> Any:
            events.append(f"start {cluster.name}")
            return contextlib.nullcontext([mock.Mock(column=cluster.name, cluster=mock.Mock(pids=list))])

        with (
            mock.patch.multiple(bench, started=started, note_machine=mock.DEFAULT, say_all=mock.DEFAULT),
            mock.patch("exactly_once.warm_up_transactions", lambda load, *_: events.append(f"warm {load.column}")),
            mock.patch("exactly_once.transactions", lambda load, *_: events.append(load.column)),
        ):
            bench.measure_transactions()
        self.assertEqual(events, ["start Kafka", "warm Kafka", *2 * ["start Rookery", "Rookery", "Kafka"]])

    def test_bulk_topics_stay_until_they_exceed_a_quarter_of_the_free_space(self) -> None:
        bench = self.bench()
        bench.on_tmpfs = False
        Path(self.folder, "records").write_bytes(os.urandom(1_000_000))
        loads = [mock.Mock(cluster=mock.Mock(folder=self.folder), topics={name}) for name in ("first", "second")]
        for free, deletions in (5e6, 0), (3e6, 1):
            with mock.patch("shutil.disk_usage", return_value=mock.Mock(free=free)):
                bench.free_disk_space(loads, rest=True)
            self.assertEqual((loads[0].delete_topics.call_count, loads[1].delete_topic.call_count), 2 * (deletions,))

    def test_first_record_alternates_after_unmeasured_starts_and_checks_both_goals(self) -> None:
        bench = self.bench(SUITES="first-record", RUNS="2", SETTLE="0")
        bench.calibration = collections.defaultdict(lambda: ([1], ""))
        starts = [([(first_record.CONSUMED, seconds, "s")], {"consumed": 0}) for seconds in (9, 99, 0.2, 2, 0.2, 2)]
        with (
            mock.patch("first_record.measure", side_effect=starts) as measure,
            mock.patch("time.sleep"),
            mock.patch("os.sync"),
            contextlib.redirect_stdout(io.StringIO()) as report,
            contextlib.redirect_stderr(io.StringIO()),
        ):
            bench.measure_first_record()
            bench.write(datetime.datetime.now().astimezone())
        launchers = [call.args[0].func for call in measure.call_args_list]
        self.assertEqual(launchers, 3 * [first_record.ephemeral, first_record.kafka])
        self.assertIn("| ≤ 0.05 × Kafka; ≤ 0.3 | 2 (2–2) | 0.2 (0.2–0.2) | 0.1 | **no**; yes |", report.getvalue())
        self.assertNotIn("three replicas", report.getvalue())

    def test_the_table_has_the_ratios_of_each_run_and_marks_a_miss(self) -> None:
        bench = self.bench(RUNS="3")
        bench.calibration = collections.defaultdict(lambda: ([1], ""))
        for column, costs in {"Rookery": (1, 2, 6), "Kafka": (10, 5, 20)}.items():
            for run, cost in enumerate(costs):
                bench.figures.add("CPU produced, 1024 B, 12 partitions, none, franz-go", column, run, cost, "s/GB")
        with contextlib.redirect_stdout(io.StringIO()):
            bench.write(datetime.datetime.now().astimezone())
        table = Path(self.folder, "comparison.md").read_text()
        self.assertIn("| 10 (5–20) | 2 (1–6) | 0.3 (0.1–0.4) † |", table)
        self.assertIn("smoke", table)


class ColdReads(unittest.TestCase):
    def setUp(self) -> None:
        self.load = mock.MagicMock(cluster=mock.Mock(spec=clusters.Rookery))
        self.enterContext(mock.patch("time.sleep"))

    def test_they_wait_until_every_cache_has_shrunk(self) -> None:
        gauges = [{"storage_tail_bytes": mebibytes << 20} for mebibytes in (640, 257, 256, 0, 300, 256)]
        with mock.patch("compaction.metrics", side_effect=gauges) as metrics:
            bulk.until_caches_shrink(self.load)
        self.assertEqual([call.args[1] for call in metrics.call_args_list], [1, 1, 1, 2, 3, 3])

    def test_a_read_from_a_cache_fails_and_reports_no_figure(self) -> None:
        self.load.cluster.read_mb.side_effect = [100, 105]
        found = collections.defaultdict[str, float](float)
        stubs = dict.fromkeys(["evict_files", "until_caches_shrink"], mock.Mock())
        with mock.patch.multiple(bulk, **stubs), mock.patch.object(bulk.Suite, "transfer", return_value=found):
            suite = bulk.Suite(self.load, [], [bulk.Kind(1024, 1, "none", bulk.LIBRARY)], 10, mock.Mock())
            with self.assertRaisesRegex(clusters.LoadError, "read 5 of 10 MB"):
                next(suite.cold())


class EverydayLoads(unittest.TestCase):
    def setUp(self) -> None:
        self.suite = everyday.Suite(mock.Mock(cluster=mock.Mock(pids=list)), everyday.KINDS["wide"])

    def test_the_rest_counts_writes_that_follow_a_pause_and_not_those_of_idle_nodes(self) -> None:
        written = itertools.accumulate([0, 1000, 1000, 50_000_000, 1000, 1000, 1000])
        self.enterContext(mock.patch("time.sleep"))
        with mock.patch("processes.written_bytes", side_effect=written), mock.patch("os.sync"):
            self.assertEqual(self.suite.until_rest(3)[0], 50_002_000)

    def test_a_client_that_fails_its_check_after_the_load_reports_no_figure(self) -> None:
        client = mock.Mock(stdout=io.StringIO("connected\nmeasuring\nmeasured\nfinished\n"), returncode=1, pid=0)
        client.communicate.return_value = "", None
        with self.assertRaisesRegex(clusters.LoadError, "the Java client failed"):
            self.suite.follow(client, rest=0)


class SystemCalls(unittest.TestCase):
    def test_the_load_runs_once_perf_has_attached(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        perf = folder / "perf"
        perf.write_text("""#!/bin/sh
            if mkdir "$0.tried" 2>/dev/null; then echo 'No such process' >&2; exit 255; fi
            echo; cat; printf '%s,,event\\n' 20 40 2 4 >&2""")
        perf.chmod(0o755)
        load = mock.Mock(return_value={"records": 2})
        with mock.patch.dict(os.environ, PATH=f"{folder}:{os.environ['PATH']}"):
            self.assertEqual(list(processes.system_calls([1], load).values()), [10, 20, 3])
        load.assert_called_once()


class KeyedLoad(unittest.TestCase):
    def test_the_backlog_of_an_overload_does_not_lower_the_highest_rate(self) -> None:
        offered = []

        def step(_load: object, _topic: str, rate: int, _seconds: int) -> keyed.Step:
            offered.append(rate)
            p99 = 10 if rate <= 6000 and max(offered) <= 16_000 else 50
            return keyed.Step(rate, min(rate, 20_000), p99, p99, 0)

        suite = keyed.Suite(1000, [2000 << n for n in range(6)], 1)
        with mock.patch.object(suite, "step", step):
            *_, (_, highest, _) = suite.measure(mock.Mock(), "topic", lambda *_: None)
        self.assertEqual((highest, max(offered)), (5657, 32_000))


if __name__ == "__main__":
    unittest.main()
