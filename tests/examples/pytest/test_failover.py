import pytest
from confluent_kafka import Producer


@pytest.fixture
def rookery_settings():
    return {"num.partitions": 3}


def test_writes_continue_after_a_crash(rookery_cluster):
    errors = []
    producer = Producer({"bootstrap.servers": rookery_cluster.bootstrap, "on_delivery": lambda e, _: errors.append(e)})
    producer.produce("orders", "book", partition=2)
    producer.flush(30)

    leader = rookery_cluster.leader("orders", 2)
    leader.kill()
    producer.produce("orders", "lamp", partition=2)
    producer.flush(30)
    leader.restart()
    assert errors == [None, None]
