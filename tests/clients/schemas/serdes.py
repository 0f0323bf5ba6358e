"""Confluent's Python serializers, as a program of `__main__.py`."""

import base64
import importlib
import json
import sys

from confluent_kafka import schema_registry as sr
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.json_format import MessageToDict, ParseDict

sys.path.append(sys.argv[2])
Order = importlib.import_module("order_pb2").Order
client = sr.SchemaRegistryClient({"url": sys.argv[1]})


def write(job):
    context = SerializationContext(job["topic"], MessageField.VALUE, [])
    conf = {"schema.id.serializer": sr.header_schema_id_serializer} if job["inHeader"] else {}
    schema = sr.Schema.from_dict(job["schema"])
    if job["format"] == "AVRO":
        data = AvroSerializer(client, schema, conf=conf)(job["value"], context)
    elif job["format"] == "JSON":
        data = JSONSerializer(schema, client, conf=conf)(job["value"], context)
    else:
        data = ProtobufSerializer(Order, client, conf)(ParseDict(job["value"], Order()), context)
    header = dict(context.headers).get("__value_schema_id")
    return {"data": base64.b64encode(data).decode(), "header": header and base64.b64encode(header).decode()}


def read(job):
    headers = [("__value_schema_id", base64.b64decode(job["header"]))] if job["header"] else []
    record = base64.b64decode(job["data"]), SerializationContext(job["topic"], MessageField.VALUE, headers)
    if job["format"] == "AVRO":
        return AvroDeserializer(client)(*record)
    if job["format"] == "JSON":
        return JSONDeserializer(None, schema_registry_client=client)(*record)
    return MessageToDict(ProtobufDeserializer(Order, schema_registry_client=client)(*record))


json.dump([read(job) if "data" in job else write(job) for job in json.load(sys.stdin)], sys.stdout)
