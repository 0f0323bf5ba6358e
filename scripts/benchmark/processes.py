"""Measures what the brokers' processes use, and keeps a waiting cluster out of the way."""

import contextlib
import functools
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

# /proc would omit the context switches of threads that end during the load.
EVENTS = ("context-switches", "raw_syscalls:sys_enter", "syscalls:sys_enter_fsync", "syscalls:sys_enter_fdatasync")
# perf fails if a thread exits while it attaches.
ATTACH_ATTEMPTS = 3
# The last CPU time seen of each JIT compiler thread. A JVM ends those that are idle.
COMPILED: dict[Path, float] = {}


def cpu_seconds(*pids: int) -> float:
    """Sums their CPU clocks, which count nanoseconds and include threads that have ended."""
    # The clock id is what clock_getcpuclockid(3) returns on Linux.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def cpu_meter(pids: list[int]) -> Callable[[], float]:
    """Returns a function that gives their CPU use since this call, in percent of a core."""
    before, start = cpu_seconds(*pids), time.monotonic()
    return lambda: 100 * (cpu_seconds(*pids) - before) / (time.monotonic() - start)


def status(task: Path, *fields: str) -> int:
    """Sums numeric fields of a process's or thread's status."""
    return sum(int(line.split()[1]) for line in (task / "status").read_text().splitlines() if line.startswith(fields))


def resident_mb(pids: list[int]) -> float:
    """Of the largest process, with its mapped files."""
    return max(status(Path(f"/proc/{pid}"), "VmRSS") for pid in pids) * 1024 / 1e6


def threads(pids: list[int]) -> list[Path]:
    return [thread for pid in pids for thread in Path(f"/proc/{pid}/task").glob("*")]


def jit_seconds(thread: Path) -> float:
    is_compiler = (thread / "comm").read_text().startswith(("C1 Compiler", "C2 Compiler"))
    return int((thread / "schedstat").read_text().split()[0]) / 1e9 if is_compiler else 0


def jit_sample(pids: list[int]) -> dict[Path, float]:
    counts = {}
    for thread in threads(pids):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            counts[thread] = jit_seconds(thread)
    return counts


def cpu_seconds_without_jit(pids: list[int]) -> float:
    """A compiler thread that has ended counts as far as an earlier call saw it."""
    total = cpu_seconds(*pids)
    COMPILED.update({thread: seconds for thread, seconds in jit_sample(pids).items() if seconds})
    return total - sum(seconds for thread, seconds in COMPILED.items() if int(thread.parts[2]) in pids)


def written_bytes(pids: list[int]) -> int:
    """What they have sent to a disk, or made dirty in the page cache."""
    return sum(int(Path(f"/proc/{pid}/io").read_text().split("\nwrite_bytes:")[1].split()[0]) for pid in pids)


def jit_meter(pids: list[int]) -> Callable[[], float]:
    """Returns a function that gives the JIT compilers' percentage of the CPU used since this call."""

    def percentage() -> float:
        compiling = sum(count - jit_before.get(thread, 0) for thread, count in jit_sample(pids).items())
        return 100 * compiling / (cpu_seconds(*pids) - cpu_before)

    jit_before, cpu_before = jit_sample(pids), cpu_seconds(*pids)
    return percentage


@functools.cache
def can_count_system_calls() -> bool:
    command = ["perf", "stat", "-e", ",".join(EVENTS), "true"]
    if shutil.which("perf") and subprocess.run(command, check=False, capture_output=True).returncode == 0:
        return True
    print("bench: without perf and its tracepoints, system calls and context switches are not counted", file=sys.stderr)
    return False


def system_calls(pids: list[int], load: Callable[[], dict[str, float]]) -> dict[str, float]:
    """Counts per record during a load, whose result has the number of `records`."""
    # perf counts while its command runs: from the echo until we close its input.
    command = ["perf", "stat", "-x,", "-e", ",".join(EVENTS), "-p", ",".join(map(str, pids))]
    command += ["sh", "-c", "echo; cat"]
    pipe = subprocess.PIPE
    for _ in range(ATTACH_ATTEMPTS):
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as perf:
            assert perf.stdout
            records = load()["records"] if perf.stdout.readline() else 0
            report = perf.communicate()[1]
        if records:
            break
    counts = [int(count) for line in report.splitlines() if (count := line.split(",")[0]).isdigit()]
    if len(counts) != len(EVENTS):
        raise subprocess.CalledProcessError(perf.returncode, command, stderr=report)
    switches, calls, *syncs = (count / records for count in counts)
    return {"context switches": switches, "system calls": calls, "fsync calls (without O_DSYNC writes)": sum(syncs)}


@contextlib.contextmanager
def idle_priority(pids: list[int]) -> Iterator[None]:
    """Gives a cluster and its session the lowest priority. Stopping it would cause elections."""

    def apply(policy: int, session_nice: int) -> None:
        for pid in pids:
            with contextlib.suppress(FileNotFoundError):
                Path(f"/proc/{pid}/autogroup").write_text(str(session_nice))
                time.sleep(0.11)  # the kernel allows ten changes per second
        for _ in range(2):  # a thread that starts meanwhile inherits the old policy
            for thread in threads(pids):
                with contextlib.suppress(ProcessLookupError):
                    os.sched_setscheduler(int(thread.name), policy, os.sched_param(0))

    if subprocess.run("chrt --idle 0 chrt --other 0 true", check=False, shell=True, capture_output=True).returncode:
        yield  # this user could not restore the priority
        return
    apply(os.SCHED_IDLE, 19)
    try:
        yield
    finally:
        apply(os.SCHED_OTHER, 0)
