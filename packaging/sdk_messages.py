"""Writes the descriptor set of the Python SDK. It is committed, so that installing the SDK needs no protoc.

It has only the messages that the SDK uses, so that few changes of proto/ change it. Run by script/generate.
"""

from __future__ import annotations

from pathlib import Path
from types import ModuleType
from typing import Final

from google.protobuf import any_pb2
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from google.rpc import error_details_pb2, status_pb2

from raftberry.v1 import cluster_pb2, join_pb2, key_value_pb2, local_pb2, reading_pb2

TARGET: Final = Path(__file__).resolve().parent.parent / "clients/python/raftberry_grpc/messages.binpb"


def whole(module: ModuleType) -> FileDescriptorProto:
    file = FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    file.ClearField("options")
    return file


def excerpt(module: ModuleType, *names: str, fields: tuple[str, ...] = ()) -> FileDescriptorProto:
    """Return a file with only these messages. With `fields`, they keep only those scalar fields."""
    source = whole(module)
    file = FileDescriptorProto(name=source.name, package=source.package, syntax=source.syntax)
    for message in source.message_type:
        if message.name in names and fields:
            file.message_type.add(name=message.name, field=[f for f in message.field if f.name in fields])
        elif message.name in names:
            file.message_type.append(message)
    return file


def descriptor_set() -> bytes:
    cluster = excerpt(
        cluster_pb2, "GetStatusRequest", "GetStatusResponse", fields=("applied_index", "earliest_index")
    )
    cluster.MergeFrom(excerpt(cluster_pb2, "ListEndpointsRequest", "ListEndpointsResponse"))
    files = [
        *map(whole, (any_pb2, status_pb2, reading_pb2, key_value_pb2)),
        excerpt(error_details_pb2, "ErrorInfo", "BadRequest", "LocalizedMessage"),
        excerpt(join_pb2, "GetAuthorityRequest", "GetAuthorityResponse"),
        cluster,
        excerpt(local_pb2, "GetLockTokenRequest", "GetLockTokenResponse"),
    ]
    return FileDescriptorSet(file=files).SerializeToString(deterministic=True)


if __name__ == "__main__":
    TARGET.write_bytes(descriptor_set())
