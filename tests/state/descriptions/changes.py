"""Shorthands for the operations on descriptions, and for reading what they store."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from appliance.state.descriptions.discovery import Described, topic_message
from appliance.state.descriptions.layer import EMPTY, Layer, message_of
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.descriptions_pb2 import SetDiscovery, SetOwnerFields
from tests.state.fakes import Cluster


def own(
    names: Iterable[tuple[str, str]],
    layer: Layer = EMPTY,
    *,
    reset: Sequence[str] = (),
    labels: Mapping[str, str] | None = None,
    replace: bool = False,
) -> Operation:
    """Return the operation that changes the owner's fields of some series."""
    change = SetOwnerFields(
        series=[SetOwnerFields.Name(sensor=sensor, metric=metric) for sensor, metric in names],
        series_edit=SetOwnerFields.Edit(layer=message_of(layer), reset=reset),
        labels=None if labels is None else SetOwnerFields.Labels(labels=labels),
        replace=replace,
    )
    return Operation(set_owner_fields=change)


def own_device(device: str, layer: Layer = EMPTY, *, reset: Sequence[str] = ()) -> Operation:
    """Return the operation that replaces the owner's fields of a device."""
    edit = SetOwnerFields.Edit(layer=message_of(layer), reset=reset)
    return Operation(set_owner_fields=SetOwnerFields(devices=[device], device_edit=edit, replace=True))


def discover(topic: str, described: Described) -> Operation:
    return Operation(set_discovery=SetDiscovery(topics=[topic_message(topic, described)]))


def one_of_each() -> list[Operation]:
    """Return operations that make one record of each kind."""
    return [
        own([("s", "m")], Layer(name="N", hidden=False)),
        own_device("d", Layer(room="R")),
        discover("t", {("s", "m"): Layer(device="d", words=("a", "b"), rank=0)}),
    ]


def stored(node: Cluster) -> dict[bytes, bytes]:
    return dict(node.store.reader().scan("descriptions"))
