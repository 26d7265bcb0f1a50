"""A blocking MQTT client that sends any bytes. It is light enough for thousands of connections in one thread."""

from __future__ import annotations

import resource
import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from raftberry.v1 import mqtt_pb2, mqtt_pb2_grpc
from tests.limits.case import HANG_TIMEOUT_S
from tests.mqtt.broker.codec.client_packets import PINGREQ
from tests.process.support.mqtt import set_broker
from tests.process.support.nodes import READY_TIMEOUT_S, Node, wait_for

END: Final = 0
CONNACK: Final = 2
PUBLISH: Final = 3
PUBACK: Final = 4
PUBREC: Final = 5
PUBCOMP: Final = 7
SUBACK: Final = 9
UNSUBACK: Final = 11
PINGRESP: Final = 13
DISCONNECT: Final = 14


class Ended(Exception):
    """The broker ended the connection. The text is its reason code, or `closed` if it gave none."""


class Client:
    def __init__(
        self, address: str, tls: ssl.SSLContext | None = None, timeout_s: float = HANG_TIMEOUT_S
    ) -> None:
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), timeout_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket)
        self._file = self.socket.makefile("rb")
        # Two threads that write at once corrupt a TLS connection.
        self._send_lock = threading.Lock()

    def close(self) -> None:
        self._file.close()
        self.socket.close()

    def send(self, data: bytes) -> None:
        # The broker may refuse a packet before it has arrived whole. `receive` then tells why.
        with self._send_lock, suppress(ConnectionError):
            self.socket.sendall(data)

    @contextmanager
    def sending(self, data: bytes) -> Iterator[None]:
        """Send while the caller receives. The broker does not read from a client that leaves its answers unread."""
        sender = threading.Thread(target=self.send, args=(data,), daemon=True)
        sender.start()
        yield
        sender.join()

    def receive(self) -> tuple[int, bytes]:
        """Return the type and the body of the next packet. The type is END when the connection has ended."""
        try:
            first, size = self._file.read(1), 0
            for shift in (0, 7, 14, 21):
                (byte,) = self._file.read(1)
                size |= (byte & 0x7F) << shift
                if byte < 0x80:
                    break
            return first[0] >> 4, self._file.read(size)
        except (ConnectionError, ValueError):
            return END, b""

    def expect(self, wanted: int) -> bytes:
        """Return the body of the next packet of a type, and skip others."""
        while True:
            kind, body = self.receive()
            if kind == END:
                raise Ended("closed")
            if kind == DISCONNECT or (kind == CONNACK and body[1]):
                raise Ended(f"{body[kind == CONNACK]:#04x}")
            if kind == wanted:
                return body

    def ask(self, data: bytes, wanted: int) -> bytes:
        self.send(data)
        return self.expect(wanted)

    def ping(self) -> None:
        self.ask(PINGREQ, PINGRESP)


def allow_many_connections() -> None:
    """Let this process, and those that it starts, open as many files as the system allows."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


def broker_status(node: Node) -> mqtt_pb2.BrokerStatus:
    stub = mqtt_pb2_grpc.MqttServiceStub(node.channel)
    status: mqtt_pb2.BrokerStatus = stub.GetBroker(
        mqtt_pb2.GetBrokerRequest(), timeout=READY_TIMEOUT_S
    ).status
    return status


def switch_broker(leader: Node, *, is_on: bool) -> None:
    """Switch the broker on, for clients without a login too, or off. Wait until the leader has followed."""
    set_broker(leader, on=is_on, anonymous=is_on)
    wait_for("the broker to begin or end", lambda: broker_status(leader).serving == is_on)
