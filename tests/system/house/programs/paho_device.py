"""A device with paho, which reconnects as that library does by default.

A will goes to `house/NAME/will`. With --away the device publishes nothing: it is a persistent subscriber of all
devices that connects at the line `come` and leaves at the line `go`. It prints `message TOPIC PAYLOAD`.
"""

from __future__ import annotations

import argparse
import itertools
import sys
import threading
import time
from typing import Any, Final

from paho.mqtt import client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

PROTOCOLS: Final = {"3.1": mqtt.MQTTv31, "3.1.1": mqtt.MQTTv311, "5": mqtt.MQTTv5}
INTERVAL_S: Final = 0.2
KEEPALIVE_S: Final = 30
"""Tasmota's keepalive."""


def say(text: str) -> None:
    print(f"{text}\n", end="", flush=True)


def new_client(options: argparse.Namespace) -> mqtt.Client:
    client = mqtt.Client(
        mqtt.CallbackAPIVersion.VERSION2,
        options.name,
        clean_session=None if options.protocol == "5" else not options.persistent,
        protocol=PROTOCOLS[options.protocol],
    )
    client.username_pw_set(options.user, options.password)
    if options.retry_s:
        client.reconnect_delay_set(options.retry_s, options.retry_s)
    if options.ca:
        client.tls_set(options.ca)

    def on_connect(_client: Any, _data: Any, flags: Any, reason: Any, _properties: Any) -> None:
        say(f"connected: {reason}, session present: {flags.session_present}")
        # A session that has lost its subscription must show.
        if not reason.is_failure and not flags.session_present:
            client.subscribe("house/#" if options.away else f"house/{options.name}/count", options.qos)

    client.on_connect = on_connect
    client.on_subscribe = lambda *_: say("subscribed")
    client.on_disconnect = lambda _client, _data, _flags, reason, _properties: say(f"disconnected: {reason}")
    return client


def connect(client: mqtt.Client, options: argparse.Namespace) -> None:
    session: dict[str, Any] = {}
    if options.protocol == "5" and options.persistent:
        session = {"clean_start": False, "properties": Properties(PacketTypes.CONNECT)}
        session["properties"].SessionExpiryInterval = 3_600
    client.connect_async(options.host, 8883 if options.ca else 1883, options.keepalive_s, **session)
    client.loop_start()


def count(client: mqtt.Client, options: argparse.Namespace) -> None:
    acknowledged = threading.Semaphore(0)

    def on_publish(_client: Any, _data: Any, _id: int, reason: Any, _properties: Any) -> None:
        if reason.is_failure:
            say(f"refused: {reason}")
        else:
            acknowledged.release()

    client.on_publish = on_publish
    client.on_message = lambda _client, _data, message: say(f"got {message.payload.decode()}")
    client.will_set(f"house/{options.name}/will", "offline", qos=1)
    connect(client, options)
    for number in itertools.count(1):
        time.sleep(INTERVAL_S)
        client.publish(f"house/{options.name}/count", number, options.qos)
        if options.qos:
            acknowledged.acquire()
            say(f"acked {number}")


def come_and_go(client: mqtt.Client, options: argparse.Namespace) -> None:
    client.on_message = lambda _client, _data, one: say(f"message {one.topic} {one.payload.decode()}")
    for line in sys.stdin:
        if line == "come\n":
            connect(client, options)
        else:
            client.disconnect()
            client.loop_stop()
            say("gone")


def main() -> None:
    parser = argparse.ArgumentParser()
    for name in ("name", "host", "user", "password"):
        parser.add_argument(name)
    parser.add_argument("--protocol", choices=PROTOCOLS, required=True)
    parser.add_argument("--qos", type=int, required=True)
    parser.add_argument("--persistent", action="store_true")
    parser.add_argument("--away", action="store_true")
    parser.add_argument("--ca")
    parser.add_argument("--keepalive-s", type=int, default=KEEPALIVE_S)
    parser.add_argument("--retry-s", type=int, help="a fixed pause between attempts, which else doubles")
    options = parser.parse_args()
    (come_and_go if options.away else count)(new_client(options), options)


if __name__ == "__main__":
    main()
