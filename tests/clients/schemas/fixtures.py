"""One record in three formats. Each schema references another one."""

import json
from pathlib import Path

DATA = Path(__file__).parent / "data"
FORMATS = ["AVRO", "PROTOBUF", "JSON"]


def record(name, /, **fields):
    fields = [{"name": field, "type": kind} for field, kind in fields.items()]
    return json.dumps({"type": "record", "name": name, "namespace": "shop", "fields": fields})


def closed(title, **properties):
    return json.dumps({"title": title, "type": "object", "properties": properties, "additionalProperties": False})


REFERENCE = {"AVRO": "shop.Customer", "PROTOBUF": "customer.proto", "JSON": "customer.json"}
CUSTOMER = {
    "AVRO": record("Customer", name="string"),
    "PROTOBUF": (DATA / "customer.proto").read_text(),
    "JSON": closed("Customer", name={"type": "string"}),
}
ORDER = {
    "AVRO": record(
        "Order",
        id="int",
        customer="shop.Customer",
        items={"type": "array", "items": "string"},
        counts={"type": "map", "values": "int"},
        placed="string",
    ),
    "PROTOBUF": (DATA / "order.proto").read_text(),
    "JSON": closed(
        "Order",
        id={"type": "integer"},
        customer={"$ref": "customer.json"},
        items={"type": "array", "items": {"type": "string"}},
        counts={"type": "object", "additionalProperties": {"type": "integer"}},
        placed={"type": "string"},
    ),
}


def order(number, name):
    details = {"items": ["book", "Glühbirne"], "counts": {"book": -2}, "placed": "2026-01-02T03:04:05Z"}
    return {"id": number, "customer": {"name": name}, **details}
