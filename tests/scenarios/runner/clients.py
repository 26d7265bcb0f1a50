"""Clients of the node's three ports. None of them uses the product's own client code."""

import asyncio
import http.client
import io
from types import SimpleNamespace

import grpc
import mqtt5
from google.rpc import error_details_pb2, status_pb2

from tests.scenarios.runner.local_sockets import HOST
from tests.scenarios.runner.machine import BROKER_PORT, WEB_PORT


def call(endpoint, method, request, token=""):
    """Return the responses of a gRPC method. Raises grpc.RpcError."""
    begin = grpc.insecure_channel(endpoint).unary_stream(
        method.path, method.request.SerializeToString, method.response.FromString
    )
    return begin(request, timeout=60, metadata=[("authorization", f"Bearer {token}")] if token else ())


def describe_failure(error):
    """Return the code, the reason and the message of a failed call."""
    info = error_details_pb2.ErrorInfo()
    status = status_pb2.Status.FromString(dict(error.trailing_metadata()).get("grpc-status-details-bin", b""))
    for detail in status.details:
        detail.Unpack(info)
    return f"{error.code().name} ({info.reason}): {error.details()}"


async def request_http(method, target, headers, body):
    reader, writer = await asyncio.open_connection(HOST, WEB_PORT)
    usual = {"Host": f"{HOST}:{WEB_PORT}", "Content-Length": len(body), "Connection": "close"}
    lines = [
        f"{method} {target} HTTP/1.1",
        *(f"{name}: {value}" for name, value in (usual | headers).items()),
    ]
    writer.write("\r\n".join([*lines, "", ""]).encode() + body)
    received = await reader.read()
    writer.close()
    response = http.client.HTTPResponse(
        SimpleNamespace(makefile=lambda _: io.BytesIO(received)), method=method
    )
    response.begin()
    return response


class MqttClient(asyncio.Protocol):
    """A client of MQTT 5. It acknowledges each message that it gets, and passes it to `on_message`."""

    def __init__(self, on_message):
        self._on_message = on_message
        self._received = bytearray()
        self._answers = asyncio.Queue()
        self.transport = None

    async def connect(self, password, **fields):
        await asyncio.get_running_loop().create_connection(lambda: self, HOST, BROKER_PORT)
        return await self.ask(mqtt5.ConnectPacket(password=password and password.encode(), **fields))

    async def ask(self, packet):
        """Send a packet, and return the broker's answer. None if it closes the connection without one."""
        self.transport.write(packet.write())
        return await self._answers.get()

    def disconnect(self):
        if not self.transport.is_closing():
            self.transport.write(mqtt5.DisconnectPacket().write())
            self.transport.close()

    def connection_made(self, transport):
        self.transport = transport

    def connection_lost(self, _error):
        self._answers.put_nowait(None)

    def data_received(self, data):
        self._received += data
        while self._received:
            try:
                packet, size = mqtt5.read(memoryview(bytes(self._received)))
            except IndexError:
                return
            del self._received[:size]
            if not isinstance(packet, mqtt5.PublishPacket):
                self._answers.put_nowait(packet)
                continue
            self._on_message(packet)
            if packet.packet_id:
                self.transport.write(mqtt5.PubAckPacket(packet_id=packet.packet_id).write())
