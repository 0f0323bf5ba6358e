"""Checks of share groups and of Rookery's queue extensions, written once for all client libraries.

Started by ../run as `python -m queues CLIENT COMMAND...`. COMMAND starts the library's `share`
program, which consumers.py describes.
"""

import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from checks import check

from . import extensions, failover, standard, tools
from .consumers import Library
from .fixture import Queue

# Most checks wait for a timer, so several run at once.
CONCURRENCY = 6


def check_library(client: str, library: Library) -> None:
    def run(name: str, scenario: Callable[[Queue], None]) -> None:
        with Queue(library, f"{client}-{name}") as queue:
            scenario(queue)

    scenarios = standard.CHECKS | extensions.CHECKS
    if client != "confluent":
        scenarios |= standard.VERSION_2_CHECKS
    with ThreadPoolExecutor(CONCURRENCY) as pool:
        for name, scenario in scenarios.items():
            pool.submit(check, name, run, name, scenario)
    check("share-kill", run, "share-kill", failover.kill)


def main(client: str, command: list[str]) -> None:
    if client == "tools":
        tools.check_all()
    else:
        with Library(*command, "share", client) as library:
            check_library(client, library)


main(sys.argv[1], sys.argv[2:])
