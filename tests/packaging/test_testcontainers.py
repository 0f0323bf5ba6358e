"""The real Kafka modules of Testcontainers, and the manual's examples of them."""

import os
import re
import subprocess
from pathlib import Path

from harness import CHECKOUT, TIMEOUT_SECONDS, PackageTest, scratch
from podman import KAFKA, PodmanTest, logs, podman

EXAMPLES = Path(os.environ["EXAMPLES"])
HERE = Path(__file__).parent
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{EXAMPLES}/java:{EXAMPLES}/java/*", "Example"]
PYTHON = [EXAMPLES / "python/bin/python", HERE / "modules/python/example.py"]


class Modules(PodmanTest):
    def setUp(self):
        super().setUp()
        # Two modules read the tag as Confluent's version.
        podman("tag", KAFKA, "localhost/rookery-kafka:7.6.0")

    def launch(self, *command):
        self.logs.append(scratch() / "log")
        # Ryuk and the Java module's start-up checks would each pull an image.
        variables = {**os.environ, "TESTCONTAINERS_RYUK_DISABLED": "true", "TESTCONTAINERS_CHECKS_DISABLE": "true"}
        # The Python module would otherwise look for a gateway if the tests run in a container.
        variables["TESTCONTAINERS_CONNECTION_MODE"] = "docker_host"
        with self.logs[-1].open("wb") as log:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, env=variables)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        self.addCleanup(process.stdin.close)
        return process

    def check(self, *command):
        process, output = self.launch(*command), self.logs[-1].read_text
        self.until("the example consumes or ends", lambda: "consumed one" in output() or process.poll() is not None)
        self.assertIn("consumed one", output())
        container = podman("ps", "--quiet")
        mebibytes = podman("exec", container, "du", "-sm", "/var/lib/kafka/data").split()[0]
        self.assertLess(int(mebibytes), 100, "the node keeps a reserve")
        self.assert_stops_cleanly(container)
        process.stdin.close()
        self.assertEqual(process.wait(TIMEOUT_SECONDS), 0, output())

    def test_go(self):
        self.check(EXAMPLES / "go/example")

    def test_java_for_apache(self):
        self.check(*JAVA, "apache")

    def test_java_for_confluent(self):
        self.check(*JAVA, "confluent")

    def test_java_legacy_with_zookeeper(self):
        self.check(*JAVA, "legacy")

    def test_java_legacy_with_kraft(self):
        self.check(*JAVA, "legacy-kraft")

    def test_python_with_zookeeper(self):
        self.check(*PYTHON, "default")

    def test_python_with_kraft(self):
        self.check(*PYTHON, "kraft")

    def test_python_raises_the_error_of_a_node_that_fails(self):
        self.assertEqual(self.launch(*PYTHON, "invalid").wait(TIMEOUT_SECONDS), 1)
        self.assertIn("Container exited (status: exited, exit code: 2)", self.logs[-1].read_text())
        self.assertIn("KAFKA_NUM_PARTITIONS", logs(podman("ps", "--all", "--quiet")))


class Manual(PackageTest):
    def test_examples_are_excerpts_of_what_the_tests_run(self):
        page = Path(os.environ.get("TESTING_PAGE", CHECKOUT / "docs/start/testing.md")).read_text()
        section = page.split("\n## Containers\n")[1].split("\n## ")[0]
        examples = dict(re.findall(r"```(go|java|python|yaml)\n(.*?)```", section, re.DOTALL))
        sources = {
            "go": "modules/go/main.go",
            "java": "modules/java/Example.java",
            "python": "modules/python/example.py",
            "yaml": "compose/apache-1.yaml",
        }
        self.assertEqual(examples.keys(), sources.keys())
        for language, source in sources.items():
            self.assertIn(" ".join(examples[language].split()), " ".join((HERE / source).read_text().split()))
