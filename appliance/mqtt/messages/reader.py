"""Parses MQTT messages: finds the format of a payload, its sensor and its time. Pure functions.

collector.py makes values of the content, and line_protocol.py of lines.

Invariants: a series goes on in every version, unless it mixes several things. Each part of a message is a value, a
time, a quality, a part of a name, empty, or counted as left out. A limit is checked before the work that it bounds,
and one step takes a few milliseconds at most.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from appliance.ingest import left_out
from appliance.ingest.readings import Series
from appliance.limits import BROKER_PACKET_BYTES_MAX, KIB
from appliance.mqtt.messages import lenient_json
from appliance.mqtt.messages.collector import Collector
from appliance.mqtt.messages.declared_keys import declared_object
from appliance.mqtt.messages.devices import (
    device_of,
    is_domoticz,
    is_gateway,
    mesh_node,
    possible_senders,
    relayed_device,
    shelly_events,
)
from appliance.mqtt.messages.item_labels import KnownLabels
from appliance.mqtt.messages.large_messages import SMALL_VALUES_MAX, VALUES_MAX
from appliance.mqtt.messages.leaves import NUMBER, PATH_CHARACTERS_MAX, VALUE, Leaf
from appliance.mqtt.messages.line_protocol import begins_as_line, read_lines
from appliance.mqtt.messages.list_items import ListItems
from appliance.mqtt.messages.parsed import MessageRefused, NameSource, ParsedMessage
from appliance.mqtt.messages.payload_times import is_plausible, own_time
from appliance.mqtt.messages.senders import Senders
from appliance.mqtt.messages.text_rules import is_not_finite, looks_like_reading
from appliance.mqtt.messages.topics import COMMAND, Filters, is_own_topic
from appliance.mqtt.messages.value_filter import Exists, IsDiscovered, ValueFilter
from appliance.names.from_tags import metric_name, sensor_name
from appliance.state.settings.topic_keys import TopicKeys
from appliance.times.time_slice import Steps, finish

METADATA_BYTES_MAX: Final = 64 * KIB
"""The largest command or metadata that is searched for values with a series. Zigbee2MQTT's list of devices has none,
and would hold up the readings behind it for seconds."""

BARE_BYTES_MAX: Final = 64
"""The longest single text that is stored from any topic. States are shorter, and logs and keys mostly longer."""

STEP_BYTES: Final = 1_024
"""The longest payload that is decoded and parsed in a single step."""

EVENTS_MAX: Final = 32
"""The most events of a Shelly's message that are searched for relayed Bluetooth sensors."""

_COLLECTD: Final = re.compile(r"(\d{10})(?:\.(\d{1,9}))?(?!.*::)(:\S++)(?<!:)", re.ASCII)
"""The format of collectd: TIME:VALUE. Further values follow, each after a colon."""


def read_message(
    topic: str, payload: bytes, now_ns: int, filters: Filters | None = None, keys: TopicKeys | None = None
) -> ParsedMessage:
    """Parse a whole message without yielding, as if no series existed. Raises MessageRefused if it cannot be stored."""
    reader = MessageReader(
        topic, payload, now_ns, filters or Filters(), lambda *_: False, keys=keys, labels=KnownLabels()
    )
    finish(reader.read())
    return reader.found


def series_at(topic: str, path: Sequence[str | int]) -> Series:
    """Return the series of the value at a path of keys and indexes, in a message that names no device."""
    if path and isinstance(path[0], str):
        return sensor_name(topic), metric_name(".".join(map(str, path)) or VALUE)
    sensor, metric = _split(topic)
    return sensor_name(sensor), metric_name(".".join([metric, *map(str, path)]))


def _has_any(exists: Exists, series: Series) -> bool:
    return exists(series, False) or exists(series, True)


class MessageReader:
    """Reads one message into `found`."""

    def __init__(
        self,
        topic: str,
        payload: bytes,
        now_ns: int,
        filters: Filters,
        exists: Exists,
        is_discovered: IsDiscovered = lambda _: False,
        holds_other_text: Callable[[Series, str], bool] = lambda *_: False,
        *,
        keys: TopicKeys | None = None,
        labels: KnownLabels | None = None,
    ) -> None:
        """Prepare for one message.

        keys: the owner's declaration for the topic. labels: None if the cluster cannot record assignments.
        """
        self._keys = keys
        self._topic = topic
        self._payload = payload
        self._now_ns = now_ns
        self._filter = ValueFilter(topic, filters, exists, is_discovered, ParsedMessage())
        # A method would make a cycle, and the garbage collector skips what has lived for a while (host/memory.py).
        has_any = partial(_has_any, exists)
        self.items = ListItems(now_ns, has_any, is_discovered, holds_other_text, keys, labels)
        # The keys that the owner has declared keep devices and items apart, so nothing else is asked to.
        can_assign = keys is None and labels is not None
        is_shared = keys is None and not is_own_topic(topic)
        self._senders = Senders(topic, can_assign=can_assign) if is_shared else None
        self._collector = Collector(self._filter, self.items, self._senders, can_assign=can_assign)
        self._has_relayed = False

    @property
    def found(self) -> ParsedMessage:
        return self._filter.found

    def read(self) -> Steps[None]:
        """Parse the message into `found`, in short steps. Raises MessageRefused, and no other error."""
        try:
            yield from self._read()
            found = self.found
            found.has_excess_labels = self.items.has_excess_labels
            found.item_keys = self.items.name_keys
        except MessageRefused as error:
            if not self._filter.other_content:
                raise
            # Zigbee2MQTT's list of devices is past every limit, and no problem.
            self._filter.found = ParsedMessage()
            self.found.leave_out(left_out.METADATA, "", error, f"{self._filter.other_content} is not stored")
        except RecursionError:
            raise MessageRefused("its values are nested too deeply") from None
        except Exception as error:
            # Unacknowledged, the message would come again, and stop one leader after the other.
            raise MessageRefused(f"the parser failed with {type(error).__name__}") from error

    def is_metadata(self) -> bool:
        """Return whether the message that was read is a command, or has left out only times, metadata and identifiers.

        A null is what many devices send for a probe that fails.
        """
        counts = self.found.counts
        metadata_count = counts[left_out.METADATA] + self._collector.unwanted_text_count
        has_only_metadata = 0 < metadata_count == counts.total() and not self._collector.has_null
        return bool(self._filter.other_content) or has_only_metadata

    def _pause(self) -> tuple[None, ...]:
        """Return a step boundary to `yield from` if the payload is long, or none if one step parses it all."""
        return (None,) if len(self._payload) > STEP_BYTES else ()

    def _read(self) -> Steps[None]:
        if not self._topic:
            raise MessageRefused("its topic is not UTF-8")
        if len(self._topic) > PATH_CHARACTERS_MAX:
            raise MessageRefused(f"its topic has more than {PATH_CHARACTERS_MAX} characters")
        self._filter.other_content = self._filter.filters.other_content(self._topic)
        bytes_max = METADATA_BYTES_MAX if self._filter.other_content else BROKER_PACKET_BYTES_MAX
        if len(self._payload) > bytes_max:
            raise MessageRefused(f"it has more than {bytes_max} bytes")
        text = _decoded(self._payload)
        yield from self._pause()
        if text.startswith(("{", "[", '"')):
            yield from self._read_json(text)
        elif match := _COLLECTD.fullmatch(text):
            yield from self._read_collectd(match)
        elif begins_as_line(text):
            is_also_text = yield from read_lines(text, self._filter, self._now_ns)
            if is_also_text:
                yield from self._read_plain(text)
        elif text or self._has_text_series():
            # An empty payload also clears a retained message, so it makes no series.
            yield from self._read_plain(text)

    def _read_json(self, text: str) -> Steps[None]:
        content: object = text
        try:
            content = yield from lenient_json.parse(text)
            self._filter.is_json = True
        except ValueError:
            if text.startswith("{"):
                raise MessageRefused("it is not valid JSON") from None
        yield from self._pause()
        if isinstance(content, list) and '"' not in text and _are_words(content):
            content, self._filter.is_json = text, False
        if isinstance(content, tuple):
            self._filter.is_object = True
            yield from self._read_declared(content, self._keys) if self._keys else self._read_object(content)
        else:
            yield from self._read_plain(content)

    def _read_collectd(self, match: re.Match[str]) -> Steps[None]:
        time_ns = int(match[1]) * 1_000_000_000 + int((match[2] or "0").ljust(9, "0"))
        if not is_plausible(time_ns, self._now_ns):
            self.found.leave_out(left_out.TEXT, "", match[0], "not stored: its time is not plausible")
            self.found.ahead_ns = time_ns if time_ns > self._now_ns else None
            return
        parts = match[3][1:].split(":")
        yield from self._read_plain(parts[0] if len(parts) == 1 else parts, time_ns)

    def _read_plain(self, content: object, time_ns: int | None = None) -> Steps[None]:
        """Read a value or a list, whose metric is the last level of the topic."""
        sensor, metric = _split(self._topic)
        is_short = len(self._payload) <= BARE_BYTES_MAX
        # A text that has given the reading of a line is not lost.
        is_text = isinstance(content, str) and not self.found.values
        is_state = is_short and is_text and looks_like_reading(str(content))
        leaves = yield from self._collector.numbers(sensor_name(sensor), metric, content)
        yield from self._collector.take(leaves, time_ns, is_state=is_state)

    def _has_text_series(self) -> bool:
        """Return whether the topic has a series of text for its single values."""
        return self._filter.exists(series_at(self._topic, ()), True)

    def _read_declared(self, members: lenient_json.Members, keys: TopicKeys) -> Steps[None]:
        parts, time, members = yield from declared_object(members, keys, self._now_ns)
        time = time or own_time(dict(members), self._now_ns)
        self._filter.unusable_times = time.unusable
        if parts:
            self.found.naming = NameSource.DEVICE
        sensor = sensor_name("/".join([self._topic, *parts]))
        leaves = yield from self._collector.numbers(sensor, "", members, unwanted=set(time.keys))
        yield from self._collector.take(leaves, time.time_ns)
        self.found.ahead_ns = time.ahead_ns

    def _read_object(self, members: lenient_json.Members) -> Steps[None]:
        content = dict(members)
        time_ns, time_keys, self._filter.unusable_times, ahead_ns = own_time(content, self._now_ns)
        device = device_of(self._topic, content)
        if self._senders:
            self._senders.note_tags(content, self.found)
        if is_domoticz(self._topic, content):
            if content.get("command", "udevice") != "udevice":
                self._filter.other_content = self._filter.other_content or COMMAND
            members = tuple(_with_domoticz_values(*member) for member in members)
        yield from self._pause()
        sensor = sensor_name(self._topic)
        if device is None and (events := shelly_events(self._topic, content)):
            yield from self._read_relayed(sensor, events, time_ns)
        leaves = yield from self._collector.numbers(
            sensor, "", members, unwanted=self._without_series(sensor, time_keys)
        )
        if node := mesh_node(content):
            self.found.identifiers = [("from", node)]
        if device is not None and (device.is_certain or not (yield from self._any_exists(leaves))):
            sensor = sensor_name(f"{self._topic}/{device.name}")
            self._filter.found = ParsedMessage(
                naming=NameSource.TOPIC if is_gateway(self._topic) else NameSource.DEVICE,
                device_keys={*device.keys, *self.found.device_keys},
            )
            leaves = yield from self._collector.numbers(
                sensor, "", members, unwanted={*time_keys, *device.keys}
            )
        yield from self._collector.take(leaves, time_ns)
        if self._senders and not self.found.assignments:
            self.found.identifiers += possible_senders(content)
        self.found.ahead_ns = ahead_ns
        self._check_count()

    def _read_relayed(self, sensor: str, events: list[object], time_ns: int | None) -> Steps[None]:
        """Read the events that a Shelly relays from Bluetooth sensors, each under a sensor named after its address.

        Such an event is removed from `events`. Values for which the Shelly's own sensor has series stay there.
        """
        for index, event in enumerate(events[:EVENTS_MAX]):
            if relayed := relayed_device(event):
                address, values = relayed
                shared = [Leaf(sensor, f"params.events.0.data.{key}", key, None) for key, _ in values]
                if not (yield from self._any_exists(shared)):
                    own = sensor_name(f"{self._topic}/{address}")
                    leaves = yield from self._collector.numbers(own, "", values)
                    yield from self._collector.take(leaves, time_ns)
                    self._check_count()
                    self.found.identifiers.clear()
                    self.found.device_keys.add("address")
                    self._has_relayed = True
                    events[index] = None

    def _check_count(self) -> None:
        """Raise MessageRefused if a message with relayed devices has too many values altogether."""
        if self._has_relayed and len(self.found.values) > SMALL_VALUES_MAX:
            raise MessageRefused(f"its events have more than {SMALL_VALUES_MAX} values")

    def _without_series(self, sensor: str, keys: list[str]) -> set[str]:
        """Return the keys for which the sensor has no series."""
        return {key for key in keys if not self._filter.exists((sensor, key), False)}

    def _any_exists(self, leaves: list[Leaf]) -> Steps[bool]:
        for leaf in leaves:
            if self._filter.exists(leaf.series, False):
                return True
            yield
        return False


def _split(topic: str) -> tuple[str, str]:
    """Split the topic of a single value into sensor and metric at its last slash. Neither is escaped yet."""
    sensor, _, metric = topic.rpartition("/")
    return (sensor, metric) if sensor and metric else (topic, VALUE)


def _decoded(payload: bytes) -> str:
    """Decode a payload as UTF-8, or else Latin-1, and strip white space and zero bytes.

    Devices in C may send a final zero.
    """
    try:
        text = payload.decode("utf-8-sig")
    except UnicodeDecodeError:
        text = payload.decode("latin-1")
    return text.strip(" \t\r\n\0")


def _are_words(items: list[object]) -> bool:
    """Return whether a list without quotes is only words in brackets, as `[Unknown]` is."""
    return bool(items) and all(
        isinstance(item, str) and not NUMBER.fullmatch(item) and not is_not_finite(item)
        for item in items[:VALUES_MAX]
    )


def _with_domoticz_values(key: str, value: object) -> tuple[str, object]:
    """Return a member of a Domoticz object, with an `svalue` such as `20.4;48;1` split into a list."""
    is_list = key == "svalue" and isinstance(value, str) and ";" in value
    return key, str(value).split(";") if is_list else value
