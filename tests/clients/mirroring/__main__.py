"""Mirrors from a real Apache Kafka. SCENARIOS selects some of the checks."""

import os

from checks import check

from . import attach, records, running_clients, streams, unclean, way_back

SCENARIOS = {
    "records": records.run,
    "unclean": unclean.run,
    "streams": streams.run,
    "way-back": way_back.run,
    "attach": attach.run,
    "running-clients": running_clients.run,
}

for name in os.environ.get("SCENARIOS", "").split() or SCENARIOS:
    check(f"mirror-{name}", SCENARIOS[name])
