"""Commands, waiting, and the produce-and-consume check that all packaging tests share."""

import os
import subprocess
import tempfile
import time
import tomllib
import unittest
from collections.abc import Callable, Sequence
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
PACKAGING = CHECKOUT / "scripts/packaging"
VERSION = tomllib.loads((CHECKOUT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
DIST = Path(os.environ["DIST"])
TIMEOUT_SECONDS = 180
RECORDS = [f"record-{number:03}" for number in range(100)]

Command = Sequence[str | Path]


def artefact(pattern: str) -> Path:
    (path,) = DIST.glob(pattern)
    return path


def scratch() -> Path:
    """Returns a new directory. `run` deletes it once the mounts inside it are gone."""
    return Path(tempfile.mkdtemp())


def run(*command: str | Path, stdin: str = "", timeout: int = TIMEOUT_SECONDS) -> str:
    """Returns the output of a command that must succeed."""
    done = subprocess.run(
        command, input=stdin, capture_output=True, text=True, errors="replace", timeout=timeout, check=False
    )
    assert done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def succeeds(*command: str | Path) -> bool:
    return subprocess.run(command, capture_output=True, timeout=TIMEOUT_SECONDS, check=False).returncode == 0


class PackageTest(unittest.TestCase):
    def setUp(self) -> None:
        self.logs: list[Path] = []

    def spawn(self, *command: str | Path) -> subprocess.Popen[bytes]:
        """Starts a process that is killed at the end of the test."""
        self.logs.append(scratch() / "log")
        with self.logs[-1].open("wb") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def until(self, what: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            if time.monotonic() > deadline:
                tails = "\n--\n".join(log.read_text()[-1500:] for log in self.logs)
                self.fail(f"timed out waiting until {what}\n{tails}")
            time.sleep(0.5)

    def produce(self, rookery: Command, *flags: str, replicas: int = 1) -> None:
        run(*rookery, "topic", "create", "orders", "--partitions=6", f"--replication-factor={replicas}", *flags)
        run(*rookery, "produce", "orders", *flags, stdin="\n".join(RECORDS))

    def assert_consumes(self, rookery: Command, *flags: str) -> None:
        records = run(*rookery, "consume", "orders", "--from-beginning", "--exit-at-end", *flags)
        self.assertEqual(sorted(records.split()), RECORDS)

    def assert_needs_login(self, address: str, authority: Path) -> None:
        request = ["--resolve", f"localhost:8090:{address}", "https://localhost:8090/admin/v1/cluster"]
        response = run("curl", "--include", "--noproxy", "*", "--cacert", authority, *request)
        self.assertEqual(response.split()[1], "401")
