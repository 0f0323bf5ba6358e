"""What this machine does now, without any broker: the scale for everything else."""

import contextlib
import fcntl
import mmap
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

BLOCK = os.urandom(1 << 20)


def quantile(values, q):
    return sorted(values)[min(len(values) - 1, int(q * len(values)))]


def syncs(path, count, bytes_each=16384):
    """Milliseconds of each fdatasync after an append."""
    times, data = [], BLOCK[:bytes_each]
    f = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_TRUNC)
    try:
        for _ in range(count):
            os.write(f, data)
            begin = time.perf_counter()
            os.fdatasync(f)
            times.append((time.perf_counter() - begin) * 1000)
    finally:
        os.close(f)
        os.unlink(path)
    return times


def syncs_of(folder, writers, count):
    found = [None] * writers

    def write(i):
        found[i] = syncs(os.path.join(folder, f"calibration-{i}"), count)

    threads = [threading.Thread(target=write, args=(i,)) for i in range(writers)]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    return [t for times in found for t in times]


def sequential(folder, blocks=512):
    """MB/s of one large file, synced at the end."""
    path = os.path.join(folder, "calibration")
    f = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_TRUNC)
    try:
        begin = time.perf_counter()
        for _ in range(blocks):
            os.write(f, BLOCK)
        os.fdatasync(f)
        return blocks * len(BLOCK) / 1e6 / (time.perf_counter() - begin)
    finally:
        os.close(f)
        os.unlink(path)


def file_system(folder: str) -> str:
    return subprocess.check_output(["df", "--output=fstype", folder], text=True).split()[-1]


def synced_limit(folder: str, writers: int, megabytes: float) -> float:
    """Total MB/s of writers that each append `megabytes`, with direct I/O and a sync every 4 MiB."""
    block = mmap.mmap(-1, 4 * len(BLOCK), flags=mmap.MAP_PRIVATE)
    with contextlib.suppress(OSError):
        block.madvise(mmap.MADV_HUGEPAGE)  # virtual disks are faster with contiguous memory
    block.write(4 * BLOCK)
    count = max(1, round(megabytes * 1e6 / len(block)))

    def append(file: int) -> None:
        with contextlib.suppress(OSError):
            fcntl.fcntl(file, fcntl.F_SETFL, os.O_DIRECT)
        for _ in range(count):
            os.write(file, block)
            os.fdatasync(file)

    with contextlib.ExitStack() as stack, ThreadPoolExecutor(writers) as pool:
        files = [stack.enter_context(tempfile.TemporaryFile(dir=folder)).fileno() for _ in range(writers)]
        begin = time.perf_counter()
        list(pool.map(append, files))
        return writers * count * len(block) / 1e6 / (time.perf_counter() - begin)


def round_trips(count=2000):
    """Microseconds of each message of 64 bytes to another thread and back, over loopback TCP."""
    listener = socket.create_server(("127.0.0.1", 0))
    client = socket.create_connection(listener.getsockname())
    server, _ = listener.accept()
    for s in client, server:
        s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def echo():
        while data := server.recv(64):
            server.sendall(data)

    thread = threading.Thread(target=echo)
    thread.start()
    times = []
    for _ in range(count):
        begin = time.perf_counter()
        client.sendall(b"x" * 64)
        client.recv(64)
        times.append((time.perf_counter() - begin) * 1e6)
    client.shutdown(socket.SHUT_WR)
    thread.join()
    for s in client, server, listener:
        s.close()
    return times


def memory_copy(times=64):
    """GB/s of copying 64 MiB, larger than any cache."""
    source = bytearray(64 << 20)
    target = bytearray(64 << 20)
    begin = time.perf_counter()
    for _ in range(times):
        target[:] = source
    return times * len(source) / 1e9 / (time.perf_counter() - begin)


def processors():
    """Ticks since the start that processors were used, taken away by the machine below this one, and all."""
    with open("/proc/stat") as f:
        user, nice, system, idle, waiting, interrupts, soft, stolen = map(int, f.readline().split()[1:9])
    used = user + nice + system + interrupts + soft
    return used, stolen, used + idle + waiting + stolen


def processor_meter(kind: int) -> Callable[[], float]:
    """Returns a function that gives that kind's percentage of all ticks since this call."""
    before = processors()

    def percentage() -> float:
        after = processors()
        return 100 * (after[kind] - before[kind]) / max(1, after[2] - before[2])

    return percentage


def steal_meter() -> Callable[[], float]:
    return processor_meter(1)


def part(of, act):
    """Percent of all processors' time while something is done."""
    percentage = processor_meter(of)
    act()
    return percentage()


def keep_busy(seconds=2):
    line = f"import time; end = time.monotonic() + {seconds}\nwhile time.monotonic() < end: pass"
    busy = [subprocess.Popen([sys.executable, "-c", line]) for _ in range(os.cpu_count())]
    for process in busy:
        process.wait()


# Above so much of either the machine is not quiet.
OTHERS_MAX = 5
OTHERS, STOLEN = "processors used by others", "processors taken away by the host"


def used_by_others(own_seconds, seconds=3):
    """Percent of all processors' time, but for what is our own."""
    before = own_seconds()
    used = part(0, lambda: time.sleep(seconds))
    return max(0, used - 100 * (own_seconds() - before) / seconds / os.cpu_count())


def calibrate(folder, local_disk=True):
    """Yields (figure, value, unit)."""
    yield "load average", os.getloadavg()[0], ""
    yield OTHERS, round(used_by_others(lambda: 0), 1), "%"
    yield STOLEN, round(part(1, keep_busy), 1), "%"
    if not local_disk:
        return
    for writers, name in (1, "one writer"), (3, "three writers"):
        times = syncs_of(folder, writers, 500)
        for q, label in (0.5, "p50"), (0.99, "p99"):
            yield f"fdatasync, {name}, {label}", round(quantile(times, q), 3), "ms"
    yield "sequential write", round(sequential(folder)), "MB/s"
    trips = round_trips()
    yield "loopback round trip, p50", round(quantile(trips, 0.5), 1), "µs"
    yield "loopback round trip, p99", round(quantile(trips, 0.99), 1), "µs"
    yield "memory copy", round(memory_copy(), 1), "GB/s"
