"""Pauses, rewinds and skips running groups with `rookery group`, written once for all libraries.

Started by ../run as `python -m moves CLIENT COMMAND...`. COMMAND starts the library's `member`
program, which group.py describes. SCENARIOS selects variants by name, such as `eager-auto`.
"""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

from checks import check

from . import scenario
from .commits import CommitLog
from .group import Group
from .variants import Variant, variants_of

# Most of a check is spent waiting for heartbeats.
CONCURRENCY = 3
SCENARIOS = os.environ.get("SCENARIOS", "").split()
IS_SHORT = os.environ.get("COMBINED", "0") != "0" and not SCENARIOS


def check_variant(command: list[str], variant: Variant, commit_log: CommitLog) -> None:
    with Group(command, variant, commit_log) as group:
        for name, step in scenario.steps(variant, IS_SHORT).items():
            # Each step needs the group as the previous one left it.
            if not check(f"{name}-{variant}", step, group):
                group.print_log()
                return


def main(client: str, command: list[str]) -> None:
    variants = [variant for variant in variants_of(client, IS_SHORT) if not SCENARIOS or str(variant) in SCENARIOS]
    with CommitLog() as commit_log, ThreadPoolExecutor(CONCURRENCY) as pool:
        list(pool.map(lambda variant: check_variant(command, variant, commit_log), variants))


main(sys.argv[1], sys.argv[2:])
