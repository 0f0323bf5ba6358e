from confluent_kafka import Consumer, Producer


def test_an_order_arrives(rookery_broker):
    servers = {"bootstrap.servers": rookery_broker.bootstrap}
    producer = Producer(servers)
    producer.produce("orders", "book")
    assert producer.flush(30) == 0

    with Consumer({**servers, "group.id": "billing", "auto.offset.reset": "earliest"}) as consumer:
        consumer.subscribe(["orders"])
        assert consumer.poll(30).value() == b"book"
