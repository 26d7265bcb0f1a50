"""The layer of discovery messages: the descriptions that each MQTT topic gives to series, which need not exist.

Invariant: where several topics describe one series or name one device, the topic that sorts last decides. So the result
does not depend on the order of arrival, which a checkpoint does not keep. Loop thread only.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Hashable, Iterator, Mapping
from operator import itemgetter
from typing import Final, Generic, TypeVar

from appliance import limits
from appliance.errors import InvalidArgument
from appliance.names.globs import check_name
from appliance.state.broker.record_set import RecordSet
from appliance.state.descriptions.layer import EMPTY, Layer, layer_of, message_of
from appliance.state.descriptions.records import topic_key
from appliance.state.record_format import record_of
from appliance.tsdb.encoding.series_keys import Names
from raftberry.internal.v1.descriptions_pb2 import DescribedSeries, DiscoveryTopic, SetDiscovery

Described = Mapping[Names, Layer]
"""The series that one topic describes."""

Key = TypeVar("Key", bound=Hashable)
Value = TypeVar("Value")

_TOPIC: Final = itemgetter(0)


class _ByTopic(Generic[Key, Value]):
    """A multimap in which each topic may give a key one value. The topic that sorts last wins."""

    def __init__(self) -> None:
        self._values: dict[Key, list[tuple[str, Value]]] = {}

    def get(self, key: Key) -> Value | None:
        values = self._values.get(key)
        return values[-1][1] if values else None

    def topics(self, key: Key) -> list[str]:
        return [topic for topic, _ in self._values.get(key, ())]

    def add(self, topic: str, key: Key, value: Value) -> None:
        insort(self._values.setdefault(key, []), (topic, value), key=_TOPIC)

    def remove(self, topic: str, key: Key) -> None:
        values = self._values[key]
        del values[bisect_left(values, topic, key=_TOPIC)]
        if not values:
            del self._values[key]


class DiscoveryLayer:
    def __init__(self, records: RecordSet) -> None:
        self._records = records
        self._topics: dict[str, Described] = {}
        self._series: _ByTopic[Names, Layer] = _ByTopic()
        self._devices: _ByTopic[tuple[str, str], str] = _ByTopic()
        self.series_count = 0
        self.size_bytes = 0

    def topics(self) -> list[str]:
        return list(self._topics)

    def of_topic(self, topic: str) -> Described:
        """Return the layers of the series that a discovery topic describes. Empty if the topic is not stored."""
        return self._topics.get(topic, {})

    def of_series(self, names: Names) -> Layer:
        return self._series.get(names) or EMPTY

    def device_name(self, device: str) -> str | None:
        return self._devices.get((device, "name"))

    def device_of_sensor(self, sensor: str) -> str | None:
        """Return the device that MQTT discovery has named for a sensor's series, or None if there is none."""
        return self._devices.get((sensor, "device"))

    def whole_device(self, device: str) -> str:
        """Return the canonical id among all device ids with the same hardware identifiers, preferably a well-known
        one.

        Two devices that are named after the nodes of their topics stay apart: ESPHome leaves its messages after a
        rename.
        """
        hardware = self._devices.get((device, "hardware")) or device
        whole = self._devices.get((hardware, "well-known")) or device
        return device if whole != device and self._is_node(device) and self._is_node(whole) else whole

    def topics_of_device(self, device: str) -> list[str]:
        """Return the discovery topics that have this id as their device id or as their hardware id."""
        return self._devices.topics((device, "id")) + self._devices.topics((device, "well-known"))

    def room(self, device: str) -> str | None:
        return self._devices.get((device, "room"))

    def apply(self, change: SetDiscovery) -> int:
        """Replace the descriptions of some discovery topics. Return the number of topics skipped for lack of space.

        Such a topic is not refused, because that would hold up the removals beside it.

        Raises NotApplied, with nothing changed.
        """
        if sum(max(len(one.series), 1) for one in change.topics) > limits.DESCRIBED_PER_OPERATION_MAX:
            raise InvalidArgument(
                "topics", f"they describe more than {limits.DESCRIBED_PER_OPERATION_MAX} series"
            )
        topics = [(one.topic, _described_by(one)) for one in change.topics]
        return sum(not self._put(topic, described) for topic, described in topics)

    def load(self, message: DiscoveryTopic, record: bytes) -> None:
        """Load a checkpoint's record of one topic. Raises InvalidArgument."""
        self._add(message.topic, _described_by(message))
        self.size_bytes += len(record)

    def _is_node(self, device: str) -> bool:
        return self._devices.get((device, "node")) is not None

    def _put(self, topic: str, described: Described) -> bool:
        """Store or remove a topic. Return False, with nothing changed, if it does not fit."""
        before = self.of_topic(topic)
        if described == before:
            return True
        key = topic_key(topic)
        record = record_of(topic_message(topic, described)) if described else b""
        size_bytes = self.size_bytes + len(record) - len(self._records.values.get(key, b""))
        series_count = self.series_count + len(described) - len(before)
        if series_count > limits.DISCOVERED_SERIES_MAX or size_bytes > limits.DISCOVERED_BYTES_MAX:
            return False
        self.size_bytes = size_bytes
        if before:
            self._remove(topic)
        if described:
            self._add(topic, described)
            self._records.put(key, record)
        else:
            self._records.delete(key)
        return True

    def _add(self, topic: str, described: Described) -> None:
        self._topics[topic] = described
        self.series_count += len(described)
        for names, layer in described.items():
            self._series.add(topic, names, layer)
        for key, value in dict(_device_fields(topic, described)).items():
            self._devices.add(topic, key, value)

    def _remove(self, topic: str) -> None:
        described = self._topics.pop(topic)
        self.series_count -= len(described)
        for names in described:
            self._series.remove(topic, names)
        for key in dict(_device_fields(topic, described)):
            self._devices.remove(topic, key)


def topic_message(topic: str, described: Described) -> DiscoveryTopic:
    series = [
        DescribedSeries(sensor=sensor, metric=metric, layer=message_of(described[sensor, metric]))
        for sensor, metric in sorted(described)
    ]
    return DiscoveryTopic(topic=topic, series=series)


def _described_by(message: DiscoveryTopic) -> Described:
    if not 0 < len(message.topic.encode()) <= limits.DISCOVERY_TOPIC_BYTES_MAX:
        raise InvalidArgument("topic", f"a discovery topic has 1 to {limits.DISCOVERY_TOPIC_BYTES_MAX} bytes")
    described = {}
    for one in message.series:
        check_name("sensor", one.sensor)
        check_name("metric", one.metric)
        described[one.sensor, one.metric] = layer_of(one.layer)
    return {names: described[names] for names in sorted(described)}


def without_node(topic: str, layer: Layer) -> str | None:
    """Return the discovery topic `PREFIX/NODE/OBJECT/config` as `PREFIX/OBJECT`, which survives a rename of the node.

    None unless NODE is the name of the layer's well-known device, as with ESPHome.
    """
    levels = topic.rsplit("/", 3)
    if len(levels) < 4 or not layer.hardware or (layer.device or "").rpartition("/")[2] != levels[1]:
        return None
    return f"{levels[0]}/{levels[2]}"


def _device_fields(topic: str, described: Described) -> Iterator[tuple[tuple[str, str], str]]:
    for (sensor, _), layer in described.items():
        if layer.device:
            yield (sensor, "device"), layer.device
            yield (layer.device, "id"), layer.device
        if layer.device and layer.hardware:
            yield (layer.device, "hardware"), layer.hardware
            yield (layer.hardware, "well-known"), layer.device
        if layer.device and without_node(topic, layer):
            yield (layer.device, "node"), layer.device
        if layer.device and layer.device_name:
            yield (layer.device, "name"), layer.device_name
        if layer.device and layer.room:
            yield (layer.device, "room"), layer.room
