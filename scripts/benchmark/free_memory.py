"""Keeps a virtual machine's page faults out of the cost of a broker that fills its cache.

The host can reclaim free pages at any time, and their next use is slow. It is therefore not
enough to touch and free memory before a load: the pages must be freed just before they are needed.
"""

import contextlib
import mmap
import threading
import time
from collections.abc import Iterator
from pathlib import Path

RESERVE_MB_MAX = 2000
# More than the caches grow between two polls.
LEAD = 64 << 20
POLL_SECONDS = 0.02
HUGE_PAGE = 2 << 20
# Linux reports free pages to the host in rounds that are 2 s apart.
RECLAIM_SECONDS = 10


def cached_bytes() -> int:
    """The page cache, which includes tmpfs, and the memory of processes, which has Rookery's cache."""
    text = Path("/proc/meminfo").read_text()
    return sum(int(text.split(f"\n{name}:")[1].split()[0]) << 10 for name in ("Cached", "AnonPages"))


def until_reclaimed() -> None:
    """Waits for the host to take back what a bulk load has freed, which stalls the virtual disk."""
    time.sleep(RECLAIM_SECONDS)


@contextlib.contextmanager
def supplied(megabytes: float = RESERVE_MB_MAX) -> Iterator[None]:
    """Touches that much memory, and frees it as the caches grow."""
    size = int(min(megabytes, RESERVE_MB_MAX) * 1e6) + LEAD
    done = threading.Event()

    def release(reserve: mmap.mmap) -> None:
        freed, wanted, cached = 0, LEAD, cached_bytes()
        while freed < size and not done.is_set():
            length = (wanted - freed) // HUGE_PAGE * HUGE_PAGE
            reserve.madvise(mmap.MADV_DONTNEED, freed, length)
            freed += length
            done.wait(POLL_SECONDS)
            before, cached = cached, cached_bytes()
            wanted += max(0, cached + length - before)  # the reserve itself has shrunk

    with mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE) as reserve:
        with contextlib.suppress(OSError):  # huge pages are cheaper to free, but optional
            reserve.madvise(mmap.MADV_HUGEPAGE)
        reserve[:: mmap.PAGESIZE] = bytes(-(-size // mmap.PAGESIZE))
        thread = threading.Thread(target=release, args=[reserve])
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()
