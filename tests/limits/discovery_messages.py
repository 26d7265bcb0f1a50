"""Discovery messages at the cluster's broker: wide, many, with long templates and with wildcards."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from typing import Final

from appliance.limits import DESCRIBED_PER_OPERATION_MAX
from appliance.mqtt.discovery.templates import TEMPLATE_CHARACTERS_MAX
from raftberry.v1 import device_pb2, device_pb2_grpc
from tests.limits.broker_packets import Clients, case, publish_all
from tests.limits.case import Case, unique
from tests.process.support.nodes import wait_for

Messages = Iterable[tuple[str, object]]


def discovery(name: str, make: Callable[[int], Messages], size: int) -> Case:
    """Return a case that ends when a last message is stored, so the others were dealt with."""

    def run(clients: Clients, size: int) -> None:
        mark = f"Mark {unique()}"
        last = f"homeassistant/sensor/{mark}/config", {"stat_t": f"home/mark/{mark}", "unit_of_meas": "W"}
        messages = [*make(size), (f"home/mark/{mark}", 1), last]
        publish_all(clients.connect(), [(topic, json.dumps(each).encode()) for topic, each in messages])
        stub = device_pb2_grpc.DeviceServiceStub(clients.node.channel)
        request = device_pb2.ListDescriptionsRequest(sensor="home/mark", metric=mark)

        def is_stored() -> bool:
            parts = stub.ListDescriptions(request, timeout=clients.timeout_s)
            return any(each.unit for part in parts for each in part.descriptions)

        wait_for("the last description", is_stored)

    return case(name, run, size)


def device(count: int, **fields: str) -> Messages:
    components = {
        str(number): {"p": "sensor", "stat_t": f"wide/{unique()}", **fields} for number in range(count)
    }
    return [("homeassistant/device/wide/config", {"dev": {"ids": "wide"}, "cmps": components})]


def templates(part: str) -> Callable[[int], Messages]:
    return lambda count: device(
        count, val_tpl="{{ value" + part * ((TEMPLATE_CHARACTERS_MAX - 20) // len(part)) + " }}"
    )


def entities(count: int) -> Messages:
    for number in range(count):
        yield (
            f"homeassistant/sensor/{number}/config",
            {"stat_t": f"zigbee2mqtt/{number}/a", "name": str(unique())},
        )


def lookups(count: int) -> Messages:
    return device(count, val_tpl=f"{{{{ {dict.fromkeys(range(90), 'a')}[value] }}}}")


def tasmotas(count: int) -> Messages:
    fields = {
        "ft": "%prefix%/%topic%/",
        "tp": ["cmnd", "stat", "tele"],
        "rl": [1] * 1_000,
        "swn": ["a"] * 1_000,
    }
    for number in range(count):
        yield f"tasmota/discovery/{number}/config", {"mac": str(number), "t": str(unique()), **fields}


def wildcards(count: int) -> Messages:
    for number in range(count):
        yield f"homeassistant/sensor/any{number}/config", {"stat_t": "+/+/set", "name": str(unique())}
    yield from ((f"gateway/{unique()}/set", 1) for _ in range(20))


CASES: Final = [
    discovery("a device that is too wide", device, 1_000),
    discovery("templates of many values", templates(" if value"), DESCRIBED_PER_OPERATION_MAX - 10),
    discovery("templates of open tags", templates("{%"), 200),
    discovery("templates with long tables", lookups, 200),
    discovery("Tasmotas with too many relays", tasmotas, 20),
    discovery("many entities", entities, 1_000),
    discovery("many entities with one wildcard", wildcards, 300),
]
