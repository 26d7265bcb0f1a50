"""Measures the CPU of an import, a list of keys and MQTT messages: parts of `script/benchmark versions`."""

from __future__ import annotations

import json
import resource
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from typing import Any, Final

from msgspec import Struct

from appliance.util.batched import batched
from benchmarks.harness import machine
from benchmarks.harness.addresses import TIMEOUT_S, Address
from benchmarks.harness.figures import Figures
from benchmarks.loads.broker import Broker, connected
from benchmarks.systems import Etcd, System
from benchmarks.systems.raftberry import Raftberry
from raftberry.v1.key_value_pb2 import ListRequest, PutRequest
from raftberry_grpc.credentials import ClientCredentials
from tests.limits.broker_client import PUBACK
from tests.mqtt.broker.codec import client_packets as packets
from tests.process.support.nodes import CHANNEL_OPTIONS, plain_channel, raftberry

ROWS: Final = 1_000
KEYS: Final = 10_000
PUTS_IN_FLIGHT: Final = 250


def measure_import(figures: Figures, version: Raftberry, folder: Path, *, sensor: str, title: str) -> None:
    file = folder / "logger.csv"
    first_s = int(time.time()) - 60 * ROWS
    file.write_text("time,t\n" + "".join(f"{first_s + 60 * row},{row / 7:.2f}\n" for row in range(ROWS)))
    leader = version.cluster.leader()
    begun_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    raftberry("import", str(file), "--sensor", sensor, "-e", leader.socket, program=leader.program)
    took_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - begun_s
    figures.note(title, f"{title}, the command", "cpu-job", version.name, 1_000 * took_s)


@contextmanager
def stored_keys(system: System) -> Iterator[Callable[[], bytes]]:
    """Put KEYS keys. Yield a function that lists them at the leader, and returns the serialised answer."""
    address = Address.parse(system.endpoints[system.leader()])
    if isinstance(system, Etcd):
        channel, metadata = plain_channel(address.host_and_port), None
        put_path, list_path = "/etcdserverpb.KV/Put", "/etcdserverpb.KV/Range"
        # On the wire, etcd's Put and its range from one key to another are both our PutRequest.
        request = PutRequest(key="site/", value=b"site0").SerializeToString()
    else:
        assert isinstance(system, Raftberry)
        credentials = ClientCredentials(
            system.cluster.leader().token("keys", "--key-write", "*", "--key-read", "*")
        )
        channel, metadata = (
            credentials.channel(address.host_and_port, CHANNEL_OPTIONS),
            credentials.metadata(),
        )
        put_path, list_path = "/raftberry.v1.KeyValueService/Put", "/raftberry.v1.KeyValueService/List"
        request = ListRequest(prefix="site/").SerializeToString()
    with channel:
        put: Any = channel.unary_unary(put_path, PutRequest.SerializeToString)
        requests = (
            PutRequest(key=f"site/device{number:05}/config", value=64 * b"v") for number in range(KEYS)
        )
        for some in batched(requests, PUTS_IN_FLIGHT):
            for call in [put.future(each, TIMEOUT_S, metadata) for each in some]:
                call.result()
        list_keys: Callable[..., Iterator[bytes]] = channel.unary_stream(list_path)
        yield lambda: b"".join(list_keys(request, TIMEOUT_S, metadata))


def measure_list(figures: Figures, system: System, list_keys: Callable[[], bytes]) -> None:
    pids = system.pids()
    begun_s = machine.cpu_of(pids)
    answer = list_keys()
    took_s = machine.cpu_of(pids) - begun_s
    assert answer.count(b"/config") == KEYS, "keys are missing"
    figures.note("list", f"`List` of {KEYS:,} keys, all nodes", "cpu-job", system.name, 1_000 * took_s)


def _flat(random: Random, keys: str = "ABCDE") -> dict[str, object]:
    return {f"Value{key}": round(random.uniform(0, 99), 2) for key in keys}


def _nested(random: Random) -> dict[str, object]:
    return {
        "Power": random.randrange(999),
        **{f"Group{group}": _flat(random, "ABCDEFGH") for group in range(5)},
    }


def _dated(random: Random) -> dict[str, object]:
    return {"Time": datetime.now(UTC).isoformat(), **_nested(random), "TempUnit": "C"}


def _plug(random: Random) -> dict[str, object]:
    """Return a message of a plug by Zigbee2MQTT. The numbers of its firmware are not stored."""
    return {
        "child_lock": "UNLOCK",
        "current": round(random.random(), 2),
        "energy": 41.27,
        "indicator_mode": "off/on",
        "linkquality": random.randrange(40, 200),
        "power": random.randrange(300),
        "power_outage_memory": "restore",
        "state": "ON",
        "update": {"installed_version": 192, "latest_version": 192, "state": "idle"},
        "voltage": random.randrange(228, 235),
    }


def _gateway(random: Random) -> dict[str, object]:
    """Return a message of Kepware's IoT Gateway, at its default limit of events."""
    now_ms = time.time_ns() // 1_000_000
    events = [
        {"id": f"Channel1.Device1.Tag{tag}", "v": round(random.uniform(0, 99), 2), "q": True, "t": now_ms}
        for tag in range(1_000)
    ]
    return {"timestamp": now_ms, "values": events}


class Sender(Struct, frozen=True):
    topic: str
    payload: Callable[[Random], dict[str, object]]
    message_count: int = 500


SENDERS: Final = {
    "5 values": Sender("tele/meter0/SENSOR", _flat),
    "41 nested values": Sender("tele/meter1/SENSOR", _nested),
    "41 nested values, a time and a unit as texts": Sender("tele/meter2/SENSOR", _dated),
    "the values of a Zigbee2MQTT plug": Sender("zigbee2mqtt/Plug", _plug),
    "1,000 events of Kepware": Sender("iotgateway", _gateway, message_count=10),
}


def measure_messages(figures: Figures, broker: Broker, shape: str) -> None:
    """Publish a burst with QoS 1, so that its commits cost little. A message is acknowledged when it is stored."""
    random = Random(0)
    sender = SENDERS[shape]
    burst = b"".join(
        packets.publish(
            sender.topic, json.dumps(sender.payload(random)).encode(), qos=1, packet_id=1 + number
        )
        for number in range(sender.message_count)
    )
    with connected(broker, ["meter"]) as (client,):
        begun_s = [machine.cpu_of([pid]) for pid in broker.processes]
        client.send(burst)
        for _ in range(sender.message_count):
            client.expect(PUBACK)
        took_s = [machine.cpu_of([pid]) - each for pid, each in zip(broker.processes, begun_s, strict=True)]
    for whose, cpu_s in (("the serving node", took_s[0]), ("all nodes", sum(took_s))):
        title = f"an MQTT message with {shape}, {whose}"
        figures.note(title, title, "cpu-job", broker.name, 1_000 * cpu_s / sender.message_count)
