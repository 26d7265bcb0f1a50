"""The connection of the commands, which sends no node a request of which it would drop a part.

Protobuf ignores unknown fields. So during an upgrade, a node of the previous release would store an alarm without its
escalation, and report success. Reflection tells which fields a node knows.
"""

from __future__ import annotations

from typing import Final

from google.protobuf.descriptor_database import DescriptorDatabase
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from grpc_reflection.v1alpha.reflection_pb2 import ServerReflectionRequest, ServerReflectionResponse

from appliance.rpc import methods
from appliance.util.cached_property import cached_property
from raftberry_grpc.connection import Connection, Method, Request, Response
from raftberry_grpc.failures import NotServedHere

_DISPENSABLE_FIELDS: Final = ("allow_missing", "keeps_kind")
"""Commands set these unasked, and a node of 0.9.0 lacks them. It refuses the request itself, or answers with what it
has chosen."""


class _Reflection:
    """The method that describes a node's messages. With one request and one response, its stream is a unary call."""

    name = "ServerReflection/ServerReflectionInfo"
    path = f"/grpc.reflection.v1alpha.{name}"
    request = ServerReflectionRequest
    response = ServerReflectionResponse
    is_read = True


class CheckedConnection(Connection):
    def call_at(
        self, endpoint: str, method: Method[Request, Response], request: Request, *, timeout_s: float
    ) -> Response:
        """Make a unary call to one endpoint. Raises NotServedHere if that does not know all of an operator's request.

        The calls for readings and keys are spared the further round trip.
        """
        is_for_operators = isinstance(method, methods.Method) and method.token is methods.Token.OPERATOR
        if is_for_operators and request.ByteSize():
            key = endpoint, request.DESCRIPTOR.full_name
            if key not in self._known_types:
                self._known_types[key] = self._fetch_type(*key, timeout_s)
            # A node that lacks the whole message lacks the method too, and says so itself.
            if (known_type := self._known_types[key]) and _loses_fields(request, known_type):
                raise NotServedHere(
                    f"{endpoint} is a node of an older version, which would ignore a part of this command. "
                    "Nothing was changed: upgrade all nodes, and type it again"
                )
        return super().call_at(endpoint, method, request, timeout_s=timeout_s)

    @cached_property
    def _known_types(self) -> dict[tuple[str, str], type[Message] | None]:
        return {}

    def _fetch_type(self, endpoint: str, name: str, timeout_s: float) -> type[Message] | None:
        """Return a type of message as a node defines it, or None if it has none of that name."""
        request = ServerReflectionRequest(file_containing_symbol=name)
        answer = super().call_at(endpoint, _Reflection(), request, timeout_s=timeout_s)
        if answer.HasField("error_response"):
            return None
        files = DescriptorDatabase()
        for file in answer.file_descriptor_response.file_descriptor_proto:
            files.Add(FileDescriptorProto.FromString(file))
        return GetMessageClass(DescriptorPool(files).FindMessageTypeByName(name))


def _loses_fields(request: Message, known_type: type[Message]) -> bool:
    needed = type(request)()
    needed.CopyFrom(request)
    for name in _DISPENSABLE_FIELDS:
        if name in needed.DESCRIPTOR.fields_by_name:
            needed.ClearField(name)
    understood = known_type.FromString(needed.SerializeToString())
    understood.DiscardUnknownFields()
    return understood.ByteSize() < needed.ByteSize()
