"""Parses MQTT messages into sensors, metrics, values and times. Pure functions.

Invariants: a series goes on in every version, unless it mixes several things. Each part of a message is a value, a
time, a quality, a part of a name, empty, or counted as left out. A limit is checked before the work that it bounds,
and one step takes a few milliseconds at most.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import chain
from typing import Final

from appliance.ingest import left_out
from appliance.ingest.influx.reader import LineReader
from appliance.ingest.influx.vocabulary import Vocabulary
from appliance.ingest.readings import STRING, TYPE_MASK, Series
from appliance.limits import BROKER_PACKET_BYTES_MAX, KIB
from appliance.mqtt.messages import lenient_json
from appliance.mqtt.messages.declared_keys import declared_object
from appliance.mqtt.messages.devices import (
    SHELLY_EVENTS,
    assigning_identifier,
    device_of,
    is_domoticz,
    is_gateway,
    mesh_node,
    possible_senders,
    relayed_device,
    sender_of,
    shelly_events,
)
from appliance.mqtt.messages.item_labels import TAGS, KnownLabels
from appliance.mqtt.messages.item_names import identifying_tags
from appliance.mqtt.messages.key_words import is_identifier
from appliance.mqtt.messages.large_messages import (
    SMALL_VALUES_MAX,
    TOO_MANY_VALUES,
    VALUES_MAX,
    MessageNumbers,
    forecast_texts,
    is_tag,
)
from appliance.mqtt.messages.leaves import (
    NUMBER,
    PATH_CHARACTERS_MAX,
    VALUE,
    Leaf,
    leaf_number,
    leaves_of,
    switch_of,
)
from appliance.mqtt.messages.list_items import ListItems
from appliance.mqtt.messages.parsed import (
    EXAMPLES_MAX,
    MessageRefused,
    NameSource,
    ParsedMessage,
    Value,
    WantedText,
)
from appliance.mqtt.messages.payload_times import TIME_KEYS, is_plausible, own_time, unit_ns
from appliance.mqtt.messages.secret_values import is_secret, naming_key, naming_level
from appliance.mqtt.messages.text_rules import (
    TOO_LONG,
    is_binary,
    is_not_finite,
    is_ordinary_key,
    is_time,
    looks_like_reading,
    names_something,
    why_unfit,
)
from appliance.mqtt.messages.topics import COMMAND, REQUEST, Filters, is_log, is_own_topic
from appliance.names.from_tags import metric_name, sensor_name, shortened
from appliance.names.twins import DEVICE_BYTES_MAX
from appliance.state.descriptions.assignments import NO_ASSIGNMENT, Assignment
from appliance.state.settings.topic_keys import TopicKeys
from appliance.times.time_slice import ITEMS_PER_STEP, Steps, finish

TEXTS_MAX: Final = VALUES_MAX
"""The most texts that are stored beside the numbers."""

METADATA_BYTES_MAX: Final = 64 * KIB
"""The largest command or metadata that is searched for values with a series. Zigbee2MQTT's list of devices has none,
and would hold up the readings behind it for seconds."""

BARE_BYTES_MAX: Final = 64
"""The longest single text that is stored from any topic. States are shorter, and logs and keys mostly longer."""

STEP_BYTES: Final = 1_024
"""The longest payload that is decoded and parsed in a single step."""

IDENTIFIER: Final = "an identifier"
IDENTIFIERS_MAX: Final = 32
"""The most identifiers of a message that are kept for detecting mixed sensors."""

EVENTS_MAX: Final = 32
"""The most events of a Shelly's message that are searched for relayed Bluetooth sensors."""

_TOO_MANY_TEXTS: Final = f"not stored: the message has more than {TEXTS_MAX} texts"
_FORECAST_TEXTS: Final = (
    f"not stored: the message has more than {SMALL_VALUES_MAX} texts, with a forecast or a long list"
)

_CODE: Final = re.compile(r"0\d++|\d++[eE]\d++", re.ASCII)
"""Text that reads as a number, but is more likely hexadecimal or base64."""

_COLLECTD: Final = re.compile(r"(\d{10})(?:\.(\d{1,9}))?(?!.*::)(:\S++)(?<!:)", re.ASCII)
"""The format of collectd: TIME:VALUE. Further values follow, each after a colon."""

# No group is possessive: Python 3.11.2 matches such groups wrongly.
_LINE: Final = re.compile(r"(?!\d)(?:[^\s,=:\\]++|\\.)+(?:,(?:[^\s\\]++|\\.)+)? ++(?:[^\s,=\\]++|\\.)+=\S")
"""The beginning of InfluxDB's line protocol. Text like `t=21 h=50` or `12:00 t=21` does not match."""

_LINE_START_CHARACTERS: Final = 64 * KIB
"""The part of a payload in which _LINE must match. Its groups take memory for each repetition."""

_LINE_TIME: Final = re.compile(r" (\d{1,19})\Z", re.ASCII)

Exists = Callable[[Series, bool], bool]
"""Returns whether a series is stored already. The second argument says whether that of text is meant."""

IsDiscovered = Callable[[Series], bool]
"""Returns whether a discovery message names a series as a state."""

_Place = tuple[Series, int]
"""A series, and a number that tells its dated items apart. Of other values with one name, only the last is stored."""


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
    return any(exists(series, is_text) for is_text in (False, True))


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
        self._finds_assignments = labels is not None and keys is None
        self._may_be_shared = keys is None and not is_own_topic(topic)
        """Whether several devices may send on the topic, and nothing but their identifiers tells them apart."""

        self._finds_devices = self._finds_assignments and self._may_be_shared
        self._topic = topic
        self._payload = payload
        self._now_ns = now_ns
        self._filters = filters
        self._has_series = exists
        self._is_discovered = is_discovered
        # A method would make a cycle, and the garbage collector skips what has lived for a while (host/memory.py).
        has_any = partial(_has_any, exists)
        self.items = ListItems(now_ns, has_any, is_discovered, holds_other_text, keys, labels)
        self._is_object = False
        self._is_state = False
        self._has_relayed = False
        self._listed_senders: list[tuple[str, str]] = []
        self._assigning: list[Leaf] = []
        self._tags_assignment = NO_ASSIGNMENT
        self._other_content = ""
        """The kind of the message, such as COMMAND, if it is not meant to hold readings. Otherwise empty."""

        self._is_json = False
        self._unusable_times: dict[str, str] = {}
        self._texts: list[Leaf] = []
        self._optional_texts: list[Leaf] = []
        self._dated_texts: dict[str, list[Leaf]] = {}
        """The further rows of each collected text that lies in a buffer, by its path. They make no series."""

        self._unwanted_text_count = 0
        self._has_null = False
        self.found = ParsedMessage()

    def read(self) -> Steps[None]:
        """Parse the message into `found`, in short steps. Raises MessageRefused, and no other error."""
        try:
            yield from self._read()
            self.found.has_excess_labels = self.items.has_excess_labels
            self.found.item_keys = self.items.name_keys
        except MessageRefused as error:
            if not self._other_content:
                raise
            # Zigbee2MQTT's list of devices is past every limit, and no problem.
            self.found = ParsedMessage()
            self.found.leave_out(left_out.METADATA, "", error, f"{self._other_content} is not stored")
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
        metadata_count = counts[left_out.METADATA] + self._unwanted_text_count
        return bool(self._other_content) or (0 < metadata_count == counts.total() and not self._has_null)

    def _pause(self) -> tuple[None, ...]:
        """Return a step boundary to `yield from` if the payload is long, or none if one step parses it all."""
        return (None,) if len(self._payload) > STEP_BYTES else ()

    def _exists(self, series: Series, *, is_text: bool = False) -> bool:
        return self._has_series(series, is_text)

    def _read(self) -> Steps[None]:
        if not self._topic:
            raise MessageRefused("its topic is not UTF-8")
        if len(self._topic) > PATH_CHARACTERS_MAX:
            raise MessageRefused(f"its topic has more than {PATH_CHARACTERS_MAX} characters")
        self._other_content = self._filters.other_content(self._topic)
        bytes_max = METADATA_BYTES_MAX if self._other_content else BROKER_PACKET_BYTES_MAX
        if len(self._payload) > bytes_max:
            raise MessageRefused(f"it has more than {bytes_max} bytes")
        text = _decoded(self._payload)
        yield from self._pause()
        if text.startswith(("{", "[", '"')):
            yield from self._read_json(text)
        elif match := _COLLECTD.fullmatch(text):
            yield from self._read_collectd(match)
        elif _LINE.match(text, endpos=_LINE_START_CHARACTERS):
            yield from self._read_lines(text)
        elif text or self._has_text_series():
            # An empty payload also clears a retained message, so it makes no series.
            yield from self._read_plain(text)

    def _read_json(self, text: str) -> Steps[None]:
        content: object = text
        try:
            content = yield from lenient_json.parse(text)
            self._is_json = True
        except ValueError:
            if text.startswith("{"):
                raise MessageRefused("it is not valid JSON") from None
        yield from self._pause()
        if isinstance(content, list) and '"' not in text and _are_words(content):
            content, self._is_json = text, False
        if isinstance(content, tuple):
            self._is_object = True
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
        self._is_state = is_short and is_text and looks_like_reading(str(content))
        leaves = yield from self._numbers(sensor_name(sensor), metric, content)
        yield from self._take(leaves, time_ns)

    def _has_text_series(self) -> bool:
        """Return whether the topic has a series of text for its single values."""
        return self._exists(series_at(self._topic, ()), is_text=True)

    def _read_declared(self, members: lenient_json.Members, keys: TopicKeys) -> Steps[None]:
        parts, time, members = yield from declared_object(members, keys, self._now_ns)
        time = time or own_time(dict(members), self._now_ns)
        self._unusable_times = time.unusable
        if parts:
            self.found.naming = NameSource.DEVICE
        sensor = sensor_name("/".join([self._topic, *parts]))
        leaves = yield from self._numbers(sensor, "", members, unwanted=set(time.keys))
        yield from self._take(leaves, time.time_ns)
        self.found.ahead_ns = time.ahead_ns

    def _read_object(self, members: lenient_json.Members) -> Steps[None]:
        content = dict(members)
        time_ns, time_keys, self._unusable_times, ahead_ns = own_time(content, self._now_ns)
        device = device_of(self._topic, content)
        if self._finds_devices:
            tags = identifying_tags(content)
            self._tags_assignment = (
                Assignment(shortened(",".join(tags.values()), DEVICE_BYTES_MAX)) if tags else NO_ASSIGNMENT
            )
            self.found.device_keys.update(tags)
        if is_domoticz(self._topic, content):
            if content.get("command", "udevice") != "udevice":
                self._other_content = self._other_content or COMMAND
            members = tuple(_with_domoticz_values(*member) for member in members)
        yield from self._pause()
        sensor = sensor_name(self._topic)
        if device is None and (events := shelly_events(self._topic, content)):
            yield from self._read_relayed(sensor, events, time_ns)
        leaves = yield from self._numbers(
            sensor, "", members, unwanted=self._without_series(sensor, time_keys)
        )
        if node := mesh_node(content):
            self.found.identifiers = [("from", node)]
        if device is not None and (device.is_certain or not (yield from self._any_exists(leaves))):
            sensor = sensor_name(f"{self._topic}/{device.name}")
            self.found = ParsedMessage(
                naming=NameSource.TOPIC if is_gateway(self._topic) else NameSource.DEVICE,
                device_keys={*device.keys, *self.found.device_keys},
            )
            leaves = yield from self._numbers(sensor, "", members, unwanted={*time_keys, *device.keys})
        yield from self._take(leaves, time_ns)
        if self._may_be_shared and not self.found.assignments:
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
                    yield from self._take((yield from self._numbers(own, "", values)), time_ns)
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
        return {key for key in keys if not self._exists((sensor, key))}

    def _any_exists(self, leaves: list[Leaf]) -> Steps[bool]:
        for leaf in leaves:
            if self._exists(leaf.series):
                return True
            yield
        return False

    def _numbers(
        self, sensor: str, path: str, content: object, unwanted: set[str] | None = None
    ) -> Steps[list[Leaf]]:
        """Return the leaves of `content` that hold numbers, and collect its texts and identifiers in this reader.

        unwanted: the paths to skip.
        """
        numbers = MessageNumbers()
        required, optional, tags = numbers.required, numbers.optional, numbers.tags
        self._texts = []
        self._optional_texts = []
        self._dated_texts = {}
        self._listed_senders = []
        self._assigning = []
        self.items.position_names.clear()
        dated_paths: set[str] = set()
        further_rows: list[Leaf] = []
        root = Leaf(sensor, path, path, content, assignment=self._tags_assignment)
        for leaf in leaves_of(root, partial(self._items_of, root), finds_devices=self._finds_devices):
            if leaf is None:
                yield
                continue
            if leaf.value is None or (unwanted and leaf.path in unwanted):
                self._has_null |= leaf.value is None
                continue
            if self._omits_secret(leaf.path, leaf.value, is_single=leaf is root or leaf.path == VALUE):
                continue
            leaf.is_ordinary = is_ordinary_key(leaf.key)
            if not leaf.is_ordinary and self._may_be_shared:
                self._note_sender(leaf)
            number = leaf_number(leaf)
            if number is None:
                self._note_text(leaf)
                continue
            leaf.number = number
            kept = optional if leaf.is_optional else required
            if is_tag(leaf):
                tags.append(leaf)
            elif leaf.time_ns and leaf.path in dated_paths:
                # The limits are about series, and the further rows of a buffer make none.
                further_rows.append(leaf)
            elif len(kept) <= VALUES_MAX:
                kept.append(leaf)
                if leaf.time_ns:
                    dated_paths.add(leaf.path)
            else:
                numbers.add_excess(leaf, is_named=self._is_named(leaf))
                yield
        if self._listed_senders and all(leaf.key in TIME_KEYS for leaf in required):
            # Beside other numbers, a list names something else than the sender, such as its gateways.
            self.found.identifiers += self._listed_senders
        if len(required) + len(optional) <= SMALL_VALUES_MAX:
            return required + tags + optional + further_rows
        texts = self._texts + self._optional_texts
        kept = yield from numbers.choose(texts, self._is_named, self.found)
        if self._other_content:
            self.found.why_cut = self.found.past_limit = ""
        paths = {leaf.path for leaf in kept}
        rows = [leaf for leaf in further_rows if leaf.path in paths]
        if count := len(further_rows) - len(rows):
            self.found.counts[left_out.REFUSED] += count
        return kept + tags + rows

    def _omits_secret(self, path: str, value: object, *, is_single: bool) -> bool:
        """Return whether a value is a secret that nobody has asked for, and count it as left out if so.

        is_single: the topic says what the value is, so a filter can ask for it by spelling out that level.
        """
        level, key = naming_level(self._topic) if is_single else (None, naming_key(path))
        if not is_secret(key, value) or (level is not None and self._filters.names_level(self._topic, level)):
            return False
        self.found.leave_out_secret(path, key)
        return True

    def _items_of(self, root: Leaf, parent: Leaf) -> Iterator[Leaf | None]:
        """Yield the items of a list. If that is the whole message, its rows get the series of a single object."""
        base = Leaf(sensor_name(self._topic), "", "", None) if parent is root else None
        return self.items.leaves(parent, base)

    def _is_named(self, leaf: Leaf) -> bool:
        """Return whether a discovery message names the series of this leaf."""
        return self._is_discovered(leaf.series)

    def _note_sender(self, leaf: Leaf) -> None:
        """Record a leaf's value if it identifies the sending device, unless it is a tag that keeps devices apart.

        The id of a Shelly's event is only an input's number.
        """
        if self._tags_assignment.device and leaf.path == f"{TAGS}.{leaf.key}":
            return
        if self._is_assigning(leaf):
            if len(self._assigning) < IDENTIFIERS_MAX:
                self._assigning.append(leaf)
            return
        kept = self._listed_senders if leaf.is_optional else self.found.identifiers
        is_input = leaf.is_optional and leaf.key == "id" and self._topic.endswith(SHELLY_EVENTS)
        if len(kept) < IDENTIFIERS_MAX and not is_input and (sender := sender_of(leaf.key, leaf.value)):
            kept.append((leaf.path, sender))

    def _is_assigning(self, leaf: Leaf) -> bool:
        """Return whether a leaf is an identifier that keeps the other values of its object apart."""
        return (
            self._finds_devices and not leaf.is_optional and bool(assigning_identifier(leaf.key, leaf.value))
        )

    def _note_identifiers(self) -> None:
        """Record the keys that keep values apart, and the identifiers that do not, as `meta.deviceId` beside `data`."""
        devices = {assignment.device for assignment in self.found.assignments.values()}
        for leaf in self._assigning:
            if any(device.startswith(leaf.assignment.device) for device in devices):
                self.found.device_keys.add(leaf.key)
            else:
                self.found.identifiers.append((leaf.path, assigning_identifier(leaf.key, leaf.value)))

    def _note_text(self, leaf: Leaf) -> None:
        """Collect a leaf as a candidate for storing as text.

        Beyond TEXTS_MAX it is only counted, and refuses no message.
        """
        kept = self._optional_texts if leaf.is_optional else self._texts
        if leaf.time_ns and leaf.path in self._dated_texts:
            self._dated_texts[leaf.path].append(leaf)
        elif len(kept) < TEXTS_MAX:
            kept.append(leaf)
            if leaf.time_ns:
                self._dated_texts[leaf.path] = []
        else:
            self.found.leave_out(left_out.TEXT, leaf.path, leaf.value, _TOO_MANY_TEXTS)

    def _time_remark(self, leaf: Leaf) -> str:
        reason = self._unusable_times.get(leaf.path)
        return f"the time is not used, {reason}" if reason else ""

    def _take(self, leaves: list[Leaf], time_ns: int | None) -> Steps[None]:
        """Add the numeric `leaves` and the collected texts to `found` as values, or count them as left out."""
        numbers: dict[_Place, Value] = {}
        are_readings, unusable_times = not self._other_content, self._unusable_times
        for count, leaf in enumerate(leaves, start=1):
            series = leaf.series
            is_ordinary = type(leaf.value) is float and leaf.path != VALUE and leaf.is_ordinary
            is_plain_reading = are_readings and is_ordinary and leaf.path not in unusable_times
            if is_plain_reading:
                self._keep(numbers, leaf, Value(series, leaf.number, leaf.time_ns or time_ns))
            elif self._is_reading(series, leaf):
                is_code = (
                    self._is_json and isinstance(leaf.value, str) and _CODE.fullmatch(leaf.value.strip())
                )
                if is_code and not self._exists(series):
                    self._note_text(leaf)
                else:
                    self._keep(numbers, leaf, Value(series, leaf.number, leaf.time_ns or time_ns))
            if count % ITEMS_PER_STEP == 0:
                yield
        if self._assigning:
            self._note_identifiers()
        texts: dict[_Place, Value] = {}
        paths: set[str] = set()
        forecast = yield from forecast_texts(self._texts + self._optional_texts, leaves)
        for leaf in chain(self._texts, self._optional_texts, *self._dated_texts.values()):
            if len(paths) >= TEXTS_MAX and leaf.path not in paths:
                self.found.leave_out(left_out.TEXT, leaf.path, leaf.value, _TOO_MANY_TEXTS)
            elif leaf.path in forecast:
                self.found.leave_out(left_out.TEXT, leaf.path, leaf.value, _FORECAST_TEXTS)
            elif not isinstance(leaf.value, str) or is_not_finite(leaf.value):
                self.found.leave_out(
                    left_out.TEXT, leaf.path, leaf.value, "not stored: it is no finite number"
                )
                if len(self.found.not_finite) < EXAMPLES_MAX:
                    self.found.not_finite.append(leaf.series)
            elif remark := self._why_unfit_text(leaf.value):
                self.found.leave_out(left_out.TEXT, leaf.path, leaf.value, remark)
            elif remark := self._why_unwanted_text(series := leaf.series, leaf):
                self.found.leave_out(left_out.TEXT, leaf.path, leaf.value, remark)
                self._unwanted_text_count += 1
            else:
                text = WantedText(leaf.value) if self._is_state else str(leaf.value)
                self._keep(texts, leaf, Value(series, text, leaf.time_ns or time_ns))
                paths.add(leaf.path)
            yield
        self.found.values += [*numbers.values(), *texts.values()]
        if numbers or texts:
            self.found.values += self.items.position_names

    def _keep(self, taken: dict[_Place, Value], leaf: Leaf, value: Value) -> None:
        """Put a value into `taken`. If it replaces an earlier one of the same series, count that as left out."""
        place = value.series, len(taken) + 1 if leaf.time_ns else 0
        if earlier := taken.get(place):
            remark = "not stored: a later value has the same name"
            self.found.leave_out(left_out.REFUSED, leaf.path, earlier.content, remark)
        taken[place] = value
        if leaf.assignment is not NO_ASSIGNMENT and self._finds_assignments and not self._is_assigning(leaf):
            self.found.assignments[value.series] = leaf.assignment

    def _is_reading(self, series: Series, leaf: Leaf) -> bool:
        """Return whether to store a numeric leaf.

        Count it as left out if it is a time, command, metadata or identifier.
        """
        remark, other_content = self._time_remark(leaf), self._other_content
        # A request names the wanted keys with a text, as in {"state": "ON"}.
        if other_content == REQUEST and not (self._is_object and isinstance(leaf.value, str)):
            other_content = ""
        other_content = other_content or self._identifier(leaf)
        if (remark or other_content) and self._is_discovered(series):
            return True
        if remark and not self._exists(series):
            self.found.leave_out(left_out.METADATA, leaf.path, leaf.value, remark)
            return False
        return self._is_wanted(series, leaf.value, other_content)

    def _why_unfit_text(self, text: str) -> str:
        """Return why a text cannot be stored, or "" if it can."""
        if not self._is_json and is_binary(text):
            return "not stored: it is no text"
        if reason := why_unfit(text):
            return f"not stored: {reason}"
        return ""

    def _why_unwanted_text(self, series: Series, leaf: Leaf) -> str:
        """Return why a text is left out as a time, command, metadata or identifier, or "" if it is stored."""
        if self._exists(series, is_text=True) or self._is_discovered(series):
            return ""
        if remark := self._time_remark(leaf):
            return remark
        key, text = self._key_of(leaf), str(leaf.value)
        other_content = self._other_content
        if not other_content and not self._is_asked_for(key):
            if is_time(key, text):
                other_content = "a time"
            elif names_something(key, text):
                other_content = IDENTIFIER
        return other_content and f"{other_content} is not stored, unless its series exists"

    def _identifier(self, leaf: Leaf) -> str:
        """Return IDENTIFIER if the leaf is one that no filter asks for, else an empty text."""
        value = leaf.value
        if isinstance(value, bool) or (isinstance(value, str) and switch_of(value) is not None):
            return ""
        key = self._key_of(leaf) if leaf.key else ""
        return IDENTIFIER if is_identifier(key, value) and not self._is_asked_for(key) else ""

    def _key_of(self, leaf: Leaf) -> str:
        """Return the key that says what a leaf is. An item of a list has the key of its list."""
        if leaf.path == VALUE:
            # Victron names the value in the topic, and sends {"value": ...}.
            return self._topic.rpartition("/")[2]
        return leaf.key or leaf.path.rstrip(".0123456789").rpartition(".")[2]

    def _is_asked_for(self, key: str) -> bool:
        """Return whether the key is the last level of the topic, and a filter spells it out."""
        is_last_level = key == self._topic.rpartition("/")[2]
        return is_last_level and self._filters.names_level(self._topic, self._topic.count("/"))

    def _is_wanted(self, series: Series, value: object, other_content: str, *, is_text: bool = False) -> bool:
        """Return whether to store a value: if it is no `other_content`, such as a command, or if its series exists.

        Otherwise count it as left out.
        """
        if not other_content or self._exists(series, is_text=is_text):
            return True
        remark = f"{other_content} is not stored, unless its series exists"
        self.found.leave_out(left_out.TEXT if is_text else left_out.METADATA, series[1], value, remark)
        return False

    def _read_lines(self, text: str) -> Steps[None]:
        """Read InfluxDB's line protocol. Series get the names that they get by HTTP."""
        first_line = text.partition("\n")[0].rstrip()
        timestamp = _LINE_TIME.search(first_line[-20:])
        may_be_sentence = not timestamp and self._may_be_sentence(first_line)
        if may_be_sentence and is_log(self._topic):
            yield from self._read_plain(text)
            return
        reader = LineReader(text.encode(), unit_ns(len(timestamp[1]) if timestamp else 0), Vocabulary())
        yield from reader.read()
        readings = reader.take()
        if not len(readings) and not reader.text_count:
            yield from self._read_plain(text)
            return
        self.found.naming = NameSource.LINE
        is_text = readings.fields & TYPE_MASK == STRING
        if len(readings) - is_text.sum() > VALUES_MAX:
            raise MessageRefused(TOO_MANY_VALUES)
        is_extra = is_text & (is_text.cumsum() > TEXTS_MAX)
        for series, time_ns, value in readings.select(~is_extra).rows():
            content = value.decode() if isinstance(value, bytes) else value
            is_omitted = self._omits_secret(series[1], content, is_single=False)
            if not is_omitted and self._is_wanted(
                series, content, self._other_content, is_text=isinstance(content, str)
            ):
                own_ns = time_ns if is_plausible(time_ns, self._now_ns) else None
                if own_ns is None and time_ns > self._now_ns and not self.found.values:
                    self.found.ahead_ns = time_ns
                self.found.values.append(Value(series, content, own_ns))
            yield
        if is_extra.any():
            self.found.leave_out(left_out.TEXT, "", first_line, _TOO_MANY_TEXTS, int(is_extra.sum()))
        if reader.text_count:
            line = reader.first_text.partition(b"\n")[0].decode(errors="replace")
            self.found.leave_out(left_out.TEXT, "", line, f"not stored: {TOO_LONG}", reader.text_count)
        if reader.first_unreadable:
            unreadable, reason = reader.first_unreadable
            line = unreadable.decode(errors="replace")
            remark = f"a line is not stored: {reason}"
            self.found.leave_out(left_out.UNREADABLE, "", line, remark, reader.unreadable_count)
        if len(readings) == 1 and may_be_sentence and not self.found.secret_keys:
            yield from self._read_plain(text)

    def _may_be_sentence(self, line: str) -> bool:
        """Return whether a line without a time may be text, as `Error code=5` is."""
        first_word = line.partition(" ")[0]
        is_line = "," in first_word or "\\" in first_word or first_word in self._topic.split("/")
        return not is_line and not self._other_content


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
