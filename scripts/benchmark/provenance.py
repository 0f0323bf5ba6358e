"""What a report says about its command, its build and the machine."""

import hashlib
import os
import platform
import re
import shlex
import subprocess
from pathlib import Path

# The variables that change a figure.
SETTINGS = """
ROOKERY TARGET_BOOTSTRAP PEER_CLUSTER PEER_BOOTSTRAP PEER_NAME PEER_FSYNC PEER_JVM CONFIG ALSO RUNS SUITES MB SIZES
PARTITIONS CODECS LOADS COLD_LOADS CLIENTS RATE SECONDS KILLS CONSUMERS WAITING WARM_UP SETTLE PEER_WARM_UP
PEER_WARM_UP_MB PEER_KILLS TOPICS LISTED STORED_MB THROTTLE COPY_MB OVERLOAD GROWTH SCALE CONNECTIONS IDLE_IDS DELAYED
ACLS KEYS DIRTY_PERCENT RABBITMQ NATS BASELINE BASELINE_SUITES TMPDIR
"""


def command() -> str:
    prefixes = "DISK_", "KEYED_", "EVERYDAY_"
    names = [*SETTINGS.split(), *sorted(name for name in os.environ if name.startswith(prefixes))]
    lines = [""]
    for word in [*(f"{name}={shlex.quote(os.environ[name])}" for name in names if name in os.environ), "make bench"]:
        if len(lines[-1]) + len(word) > 110:
            lines.append("    ")
        lines[-1] += f"{word} "
    return "\\\n".join(lines).rstrip()


def output(*line: str) -> str:
    return subprocess.run(line, check=False, capture_output=True, text=True).stdout.strip()


def build(binary: str) -> str:
    """The hash identifies the binary, which need not have been built from the checkout."""
    digest = hashlib.sha256(Path(binary).read_bytes()).hexdigest()[:12]
    identity = f"{output(binary, '--version')} (SHA-256 {digest}"
    if commit := output("git", "rev-parse", "--short", "HEAD"):
        changes = " with changes" if output("git", "status", "--porcelain", "--untracked-files=no") else ""
        identity += f", checkout at {commit}{changes}"
    return f"{identity})"


def hardware() -> str:
    model = re.search(r"^model name\s*: (.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    memory = int(Path("/proc/meminfo").read_text().split()[1]) * 1024 / 1e9
    processors = f"{len(os.sched_getaffinity(0))} processors ({model[1] if model else platform.machine()})"
    return f"{processors}, {memory:.0f} GB of memory and Linux {platform.release()}"
