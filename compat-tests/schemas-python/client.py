"""Confluent's Python serialisers and deserialisers, unchanged, behind one registry client.

Standard input has {"registry": SETTINGS, "tasks": [...]}. A task has a "topic" and a "format", and either a "value" to
serialise or "bytes" in Base64 to deserialise. Standard output has a list with the other of the two, or an "error".
"""

import base64
import json
import sys
from typing import Any

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext, SerializationError
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

Field = descriptor_pb2.FieldDescriptorProto
LATEST = {"auto.register.schemas": False, "use.latest.version": True}


def order_class(has_note: bool) -> Any:
    """What protoc makes of an order that imports an address. Its second version has a note."""
    pool = descriptor_pool.DescriptorPool()
    address = descriptor_pb2.FileDescriptorProto(name="shop/address.proto", package="shop", syntax="proto3")
    address.message_type.add(name="Address").field.add(name="city", number=1, type=Field.TYPE_STRING)
    order = descriptor_pb2.FileDescriptorProto(name="shop/order.proto", package="shop", syntax="proto3")
    order.dependency.append(address.name)
    fields = order.message_type.add(name="Order").field
    fields.add(name="to", number=1, type=Field.TYPE_MESSAGE, type_name=".shop.Address")
    if has_note:
        fields.add(name="note", number=2, type=Field.TYPE_STRING)
    pool.Add(address)
    pool.Add(order)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def serialise(registry: SchemaRegistryClient, kind: str, value: Any, context: SerializationContext) -> bytes:
    """Protobuf's serialiser registers its schemas. The others take the subject's latest."""
    if kind == "protobuf":
        order = order_class("note" in value)
        return ProtobufSerializer(order, registry)(json_format.ParseDict(value, order()), context)
    if kind == "avro":
        return AvroSerializer(registry, conf=LATEST)(value, context)
    return JSONSerializer(None, registry, conf=LATEST)(value, context)


def deserialise(registry: SchemaRegistryClient, kind: str, data: bytes, context: SerializationContext) -> Any:
    if kind == "protobuf":
        message = ProtobufDeserializer(order_class(True), schema_registry_client=registry)(data, context)
        return json_format.MessageToDict(message)
    if kind == "avro":
        return AvroDeserializer(registry)(data, context)
    return JSONDeserializer(None, schema_registry_client=registry)(data, context)


def carry_out(registry: SchemaRegistryClient, task: dict[str, Any]) -> dict[str, Any]:
    context = SerializationContext(task["topic"], MessageField.VALUE)
    try:
        if "value" in task:
            return {"bytes": base64.b64encode(serialise(registry, task["format"], task["value"], context)).decode()}
        return {"value": deserialise(registry, task["format"], base64.b64decode(task["bytes"]), context)}
    except (SchemaRegistryError, SerializationError) as error:
        return {"error": str(error)}


def main() -> None:
    given = json.load(sys.stdin)
    registry = SchemaRegistryClient(given["registry"])
    json.dump([carry_out(registry, task) for task in given["tasks"]], sys.stdout)


if __name__ == "__main__":
    main()
