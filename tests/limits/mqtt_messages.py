"""MQTT messages: long, deep, wide, repeated and nearly valid. The size is in bytes unless a case counts messages."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

import grpc
from paho.mqtt.publish import multiple

from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.limits.case import Case, Target, unique
from tests.limits.line_bodies import numbered, repeated
from tests.mqtt.mosquitto import Mosquitto
from tests.process.support.nodes import Cluster, wait_for

BYTES: Final = 65_000


def start_reading(cluster: Cluster, broker: Mosquitto) -> None:
    """Start the broker and a cluster that reads it."""
    broker.start()
    for node in cluster:
        node.settings |= {
            "RAFTBERRY_MQTT__URL": f"mqtt://127.0.0.1:{broker.port}",
            "RAFTBERRY_MQTT__TOPICS": "home/#",
        }
    cluster.start()
    wait_for("a node to read", lambda: any("reading from the MQTT broker" in node.log for node in cluster))
    publish(Target(cluster.leader(), broker.port), [])


def publish(target: Target, messages: Iterable[tuple[str, bytes]]) -> str:
    """Publish messages and then a plain reading. Wait until that is stored, so the others were dealt with."""
    marker = "home/marker"
    stub = reading_pb2_grpc.ReadingServiceStub(target.node.channel)
    watch = stub.Watch(reading_pb2.WatchRequest(sensor=marker), timeout=target.timeout_s)
    try:
        next(watch)
        published = [(topic, payload, 1, False) for topic, payload in (*messages, (marker, b'{"count":1}'))]
        multiple(published, hostname="127.0.0.1", port=target.broker_port)
        next(response for response in watch if response.readings)
    except grpc.RpcError as error:
        return error.code().name
    finally:
        watch.cancel()
    return "passed"


def message(name: str, make: Callable[[int], bytes], size: int = BYTES, **more: bool) -> Case:
    return Case(
        name, lambda target, size: publish(target, [("home/device", make(size))]), size, "passed", **more
    )


def long_key_above_many(size: int) -> bytes:
    return b'{"%d%s":{%s}}' % (unique(), b"k" * (size // 2), numbered(b'"%06d":1', size // 2))


def backlog(target: Target, count: int) -> str:
    content = b"{%s}" % b",".join(b'"k%d":%d.5' % (key, key) for key in range(1_100))
    return publish(target, [("home/inverter", content)] * count)


CASES: Final = [
    message("digits that end in a letter", lambda size: b'{"a":1,"raw":"%sff"}' % (b"0" * size)),
    message("bare digits that end in a letter", lambda size: b"1" * size + b"x"),
    message("a long integer", lambda size: b'{"a":%s}' % (b"1" * size)),
    message("a long time", lambda size: b'{"a":1,"time":"%s"}' % (b"1" * size)),
    message("deep lists", lambda size: b"[" * (size // 2) + b"]" * (size // 2)),
    message("deep objects", lambda size: repeated(b'{"a":', size * 5 // 6) + b"1" + b"}" * (size // 6)),
    message("a long list", lambda size: b'{"a":[%s1]}' % repeated(b"1,", size), makes_series=True),
    message("a list of objects", lambda size: b"[%s{}]" % repeated(b'{"a":1},', size), makes_series=True),
    message("many keys", lambda size: b"{%s}" % numbered(b'"%06d":1', size), makes_series=True),
    message("a long key above many", long_key_above_many, makes_series=True),
    message("bare nan", lambda size: b"[%s1]" % repeated(b"nan,", size), makes_series=True),
    message("a text without an end", lambda size: b'{"a":"' + repeated(b'\\"', size)),
    message("line protocol", lambda size: repeated(b"m v=1\n", size)),
    message("far past the limit", lambda size: b"[" + repeated(b"1,", size), 40_000_000),
    Case(
        "a long topic", lambda target, size: publish(target, [("home/" + "ä" * size, b"1")]), 30_000, "passed"
    ),
    Case("a backlog", backlog, 300, "passed"),
]
