"""Checks of transactions and compaction, written once for all client libraries.

Started by ../run as `python -m exactly_once CLIENT COMMAND...`. COMMAND starts the library's two
programs, which program.py describes.
"""

import sys

from checks import check

from . import compaction, kcat, tool, transactions


def main(client: str, command: list[str]) -> None:
    if client == "tools":
        tool.check_all()
        return
    check("compacted", compaction.check_read, kcat.READ if client == "kcat" else [*command, "read"])
    if client == "kcat":
        kcat.check_all()
    elif client != "kafka-go":  # It has no transactional producer.
        transactions.check_all(client, command)


main(sys.argv[1], sys.argv[2:])
