"""Prints the first messages of a topic with Confluent's deserializers: read.py BROKERS REGISTRY TOPIC FORMAT COUNT"""

import importlib
import pathlib
import sys
import tempfile

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient, topic_subject_name_strategy
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from grpc_tools import protoc

brokers, url, topic, kind, count = sys.argv[1:]
registry = SchemaRegistryClient({"url": url})
# By default the deserializers first ask for /associations, which only Confluent's own registry has.
conf = {"subject.name.strategy": topic_subject_name_strategy}


def compiled():
    """Returns the class of the topic's messages. An application compiles the schema when it is built."""
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "row.proto").write_text(registry.get_latest_version(topic + "-value").schema.schema_str)
        if protoc.main(["protoc", "-I" + folder, "--python_out=" + folder, "row.proto"]) != 0:
            sys.exit("protoc refuses the schema")
        sys.path.append(folder)
        module = importlib.import_module("row_pb2")
    (name,) = module.DESCRIPTOR.message_types_by_name
    return getattr(module, name)


if kind == "avro":
    deserialize = AvroDeserializer(registry, conf=conf)
elif kind == "protobuf":
    # Given a registry, it would ask for the schema in a binary form, which this version of Apicurio lacks.
    deserialize = ProtobufDeserializer(compiled(), conf)
else:
    deserialize = JSONDeserializer(None, schema_registry_client=registry, conf=conf)

consumer = Consumer({"bootstrap.servers": brokers, "group.id": topic, "enable.auto.commit": False})
consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
for message in consumer.consume(int(count), timeout=120):
    row = deserialize(message.value(), SerializationContext(topic, MessageField.VALUE))
    if kind == "protobuf":
        row = {field.name: value for field, value in row.ListFields()}
    print(" ".join(f"{name}={value}" for name, value in sorted(row.items()) if value is not None))
consumer.close()
