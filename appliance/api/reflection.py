"""Server reflection, in the versions v1 and v1alpha.

grpcio-reflection has only v1alpha. The messages of both are the same on the wire, so one servicer answers both.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from typing import Final

import grpc
from google.protobuf import descriptor_pool, text_format
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from grpc_reflection.v1alpha import reflection, reflection_pb2

_NAMES: Final = ("grpc.reflection.v1.ServerReflection", reflection.SERVICE_NAME)


def reflection_handlers(service_names: Iterable[str]) -> list[grpc.GenericRpcHandler]:
    """Return the handlers that list and describe these services, and reflection itself."""
    _declare_v1()
    handler: grpc.RpcMethodHandler[object, object] = grpc.stream_stream_rpc_method_handler(
        reflection.aio.ReflectionServicer((*service_names, *_NAMES)).ServerReflectionInfo,
        reflection_pb2.ServerReflectionRequest.FromString,
        reflection_pb2.ServerReflectionResponse.SerializeToString,
    )
    return [grpc.method_handlers_generic_handler(name, {"ServerReflectionInfo": handler}) for name in _NAMES]


@cache
def _declare_v1() -> None:
    """Add the descriptor of v1 to the pool, because tools ask for that of each listed service."""
    alpha = FileDescriptorProto.FromString(reflection_pb2.DESCRIPTOR.serialized_pb)
    renamed = text_format.Parse(str(alpha).replace("v1alpha", "v1"), FileDescriptorProto())
    descriptor_pool.Default().AddSerializedFile(renamed.SerializeToString())
