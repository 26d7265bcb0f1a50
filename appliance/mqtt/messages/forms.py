"""The fast path for a message that differs from the last one of its topic only in its numbers: it skips the parser.

A *form* is a payload without its numbers. When a form comes for the second time, the parser reads it once with unique
placeholders for the numbers, which shows the series of each.

Invariant: the values are those that the parser would find. A form is used only if each number is a reading or the
message's time, nothing is left out, and all its series exist and are named after the topic. Loop thread only.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct

from appliance.ingest.readings import Series
from appliance.limits import KIB, MIB
from appliance.mqtt.messages.parsed import MessageRefused, NameSource, Value
from appliance.mqtt.messages.payload_times import TIME_KEYS, own_time
from appliance.mqtt.messages.reader import Exists, MessageReader
from appliance.mqtt.messages.topics import Filters
from appliance.names.from_tags import sensor_name
from appliance.times.nanoseconds import SECOND_NS
from appliance.times.time_slice import finish
from appliance.util.bounded_cache import BoundedCache

MESSAGE_BYTES_MAX: Final = KIB
"""The largest message that gets a form. The fast path does not yield, so it must stay short."""

SIZE_BYTES_MAX: Final = 4 * MIB
"""The memory of all cached forms."""

_PART_BYTES: Final = 600
"""The memory of a form, and of each of its pieces and values, besides the characters of the payload."""

_NUMBER: Final = re.compile(rb"(?<![^:\[, ])(-?(?:0|[1-9]\d{0,14}+)(?:\.\d++)?)(?![^,\]} ])")
"""A number that stands alone, and is too short for an identifier."""

_TIME_KEY: Final = re.compile(rb'"(%s)"\s*+:\s*+([\d.]*+)' % "|".join(TIME_KEYS).encode())

Slot = tuple[Series, int | None, float]
"""A series, and the index of its number in the payload. Without one, the form holds the value, as in `"ON"`."""


class _PayloadForm(Struct):
    pieces: list[bytes]
    slots: list[Slot] | None = None
    """None until the form comes again. Empty if only the parser can read it."""

    time: tuple[Series, int] | None = None
    """The sensor and the key of the message's time, and the index of its number."""


class PayloadForms:
    def __init__(self, filters: Filters, exists: Exists) -> None:
        self._filters = filters
        self._exists = exists
        self._forms: BoundedCache[str, _PayloadForm] = BoundedCache(SIZE_BYTES_MAX)

    def clear(self) -> None:
        self._forms.clear()

    def read(self, topic: str, payload: bytes, now_ns: int) -> list[Value] | None:
        """Return a message's values by the cached form of its topic, or None if it needs the full parser."""
        if len(topic) + len(payload) > MESSAGE_BYTES_MAX:
            return None
        parts = _NUMBER.split(payload)
        pieces = parts[::2]
        form = self._forms.get(topic)
        if form is None or form.pieces != pieces:
            count = len(pieces) + payload.count(b",")
            self._forms.put(topic, _PayloadForm(pieces), len(topic) + len(payload) + count * _PART_BYTES)
            return None
        if form.slots is None:
            form.slots, form.time = self._slots_of(topic, parts, now_ns)
        time_ns = None
        if form.time is not None:
            series, number_index = form.time
            time_ns = own_time({series[1]: float(parts[2 * number_index + 1])}, now_ns).time_ns
            # A time that has a series is a reading too.
            if time_ns is None or self._exists(series, False):
                return None
        values = [
            Value(series, constant if index is None else float(parts[2 * index + 1]), time_ns)
            for series, index, constant in form.slots
            if self._exists(series, False)
        ]
        return values if values and len(values) == len(form.slots) else None

    def _slots_of(
        self, topic: str, parts: list[bytes], now_ns: int
    ) -> tuple[list[Slot], tuple[Series, int] | None]:
        """Parse a payload with placeholders for its numbers. Return the slot of each value, and that of the timestamp.

        No slots mean that this form always needs the parser.
        """
        # The placeholders are plausible times, so a key that can hold the message's time shows itself.
        placeholders = [now_ns // SECOND_NS - index + 0.125 for index in range(len(parts) // 2)]
        marked = parts.copy()
        marked[1::2] = [b"%.3f" % placeholder for placeholder in placeholders]
        payload = b"".join(marked)
        reader = MessageReader(topic, payload, now_ns, self._filters, self._exists)
        try:
            finish(reader.read())
        except MessageRefused:
            return [], None
        found = reader.found
        if found.naming is not NameSource.TOPIC or reader.items.has_found:
            return [], None
        indexes = {placeholder: index for index, placeholder in enumerate(placeholders)}
        time, marked_ns = None, None
        # An escape could hide a second key of a time.
        keys = [] if b"\\" in payload else _TIME_KEY.findall(payload)
        if len(keys) == 1 and keys[0][1] in marked[1::2]:
            key, placeholder = keys[0][0].decode(), float(keys[0][1])
            time = (sensor_name(topic), key), indexes.pop(placeholder)
            marked_ns = own_time({key: placeholder}, now_ns).time_ns
        slots: list[Slot] = []
        for series, content, time_ns in found.values:
            is_time = time is not None and content == placeholders[time[1]]
            if not isinstance(content, float) or time_ns != marked_ns or is_time:
                return [], None
            slots.append((series, indexes.pop(content, None), content))
        is_usable = not (indexes or found.counts or found.identifiers)
        return (slots, time) if is_usable else ([], None)
