"""Clients of a cluster's MQTT broker: paho, Mosquitto's commands, and a plain socket."""

from __future__ import annotations

import queue
import shutil
import socket
import ssl
import subprocess
import sys
from typing import Any, Self

import pytest
from paho.mqtt.client import Client, MQTTMessage, MQTTMessageInfo
from paho.mqtt.enums import CallbackAPIVersion, MQTTProtocolVersion

from appliance.util.addresses import read_address
from raftberry.v1 import mqtt_pb2, mqtt_pb2_grpc
from tests.process.support.nodes import READY_TIMEOUT_S, Cluster, Node, wait_for

CONNECT = b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x00\x00\x01c"
"""The CONNECT of a client of MQTT 3.1.1 without a login."""

ACCEPTED = b"\x20\x02\x00\x00"
UNAVAILABLE = b"\x20\x02\x00\x03"


class Refused(Exception):
    """The broker refused a connection. The text is paho's name for the reason."""


class Device:
    """A connected paho client that never connects again by itself."""

    def __init__(
        self,
        address: str,
        client_id: str = "",
        *,
        login: tuple[str, str] | None = None,
        is_persistent: bool = False,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._answers: queue.Queue[Any] = queue.Queue()
        self._messages: queue.Queue[MQTTMessage] = queue.Queue()
        client = self.client = Client(
            CallbackAPIVersion.VERSION2,
            client_id,
            clean_session=not is_persistent,
            protocol=MQTTProtocolVersion.MQTTv311,
            reconnect_on_failure=False,
        )
        client.on_connect = lambda _client, _data, flags, reason, _: self._answers.put((flags, reason))
        client.on_subscribe = lambda _client, _data, _id, reasons, _: self._answers.put(reasons)
        client.on_message = lambda _client, _data, message: self._messages.put(message)
        if login:
            client.username_pw_set(*login)
        if tls:
            client.tls_set_context(tls)
        client.connect(*read_address(address), keepalive=0)
        client.loop_start()
        flags, reason = self._answers.get(timeout=READY_TIMEOUT_S)
        if reason.is_failure:
            self.close()
            raise Refused(str(reason))
        self.has_session = flags.session_present

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.client.disconnect()
        self.client.loop_stop()

    def subscribe(self, topic: str, qos: int = 1) -> bool:
        """Return whether the broker allows the subscription."""
        self.client.subscribe(topic, qos)
        return not self._answers.get(timeout=READY_TIMEOUT_S)[0].is_failure

    def send(self, topic: str, payload: str, *, qos: int = 1, retain: bool = False) -> MQTTMessageInfo:
        return self.client.publish(topic, payload, qos, retain)

    def publish(self, topic: str, payload: str, *, qos: int = 1, retain: bool = False) -> None:
        """Publish a message, and wait for its acknowledgement."""
        sent = self.send(topic, payload, qos=qos, retain=retain)
        sent.wait_for_publish(READY_TIMEOUT_S)
        assert sent.is_published()

    def receive(self) -> tuple[str, str]:
        message = self._messages.get(timeout=READY_TIMEOUT_S)
        return message.topic, message.payload.decode()


def set_broker(node: Node, **settings: Any) -> None:
    request = mqtt_pb2.SetBrokerRequest(settings=mqtt_pb2.BrokerSettings(**settings))
    mqtt_pb2_grpc.MqttServiceStub(node.channel).SetBroker(request, timeout=READY_TIMEOUT_S)


def serving_node(cluster: Cluster) -> Node:
    """Wait until a node serves the broker, and return it."""

    def find() -> Node | None:
        stub = mqtt_pb2_grpc.MqttServiceStub(cluster.leader().channel)
        state = stub.GetBroker(mqtt_pb2.GetBrokerRequest(), timeout=READY_TIMEOUT_S)
        return cluster[state.node] if state.status.serving else None

    return wait_for("a node to serve the broker", find)


def start_broker(cluster: Cluster, **settings: Any) -> Node:
    """Switch the broker on, and return the node that serves it."""
    set_broker(cluster.leader(), on=True, **settings)
    return serving_node(cluster)


def answer_to_connect(address: str) -> bytes | None:
    """Return the first bytes of the answer to a CONNECT, or None if the port is closed."""
    try:
        with socket.create_connection(read_address(address), READY_TIMEOUT_S) as opened:
            opened.sendall(CONNECT)
            return opened.recv(4)
    except ConnectionError:
        return None


def mosquitto(program: str, address: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run mosquitto_pub or mosquitto_sub to its end."""
    path = shutil.which(program) or shutil.which(program, path=f"{sys.prefix}/bin")
    if path is None:
        pytest.skip(f"there is no {program}: script/setup --unpack mosquitto-clients")
    host, port = read_address(address)
    command = [path, "-h", host, "-p", str(port), *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=READY_TIMEOUT_S, check=False)
