"""Starts Rookery, a Kafka-compatible broker, for tests.

    with rookery.Broker() as broker:
        producer = Producer({"bootstrap.servers": broker.bootstrap})

Under pytest, the fixtures `rookery_broker` and `rookery_cluster` do the same.

PYTEST_DONT_REWRITE keeps pytest from warning if this package is imported before pytest starts.
"""

from ._broker import Broker
from ._cluster import Cluster, Node
from ._error import RookeryError

__all__ = ["Broker", "Cluster", "Node", "RookeryError"]
