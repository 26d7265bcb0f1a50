"""The fast path for a message that differs from the last one of its topic only in its numbers and its time.

A *form* is a payload without these. When a form comes for the second time, the parser reads it once with unique
placeholders for the numbers, which shows the series of each. Later messages of the form skip the parser.

Invariant: the result is the parser's, but for the texts of omissions. A form is used only while the numbers
that are neither readings nor its time stay the same, and the parser would get the same answers about series. Loop
thread only.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from itertools import repeat
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from appliance.ingest.readings import Series
from appliance.limits import KIB, MIB
from appliance.mqtt.messages.item_labels import KnownLabels
from appliance.mqtt.messages.parsed import MessageRefused, NameSource, ParsedMessage, Value
from appliance.mqtt.messages.payload_times import TIME_KEYS, OwnTime, own_time
from appliance.mqtt.messages.reader import MessageReader
from appliance.mqtt.messages.topics import Filters
from appliance.mqtt.messages.value_filter import Exists, IsDiscovered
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

_TIME_TEXT: Final = re.compile(
    rb'"(%s)"\s*+:\s*+"(\d{4}-\d\d-\d\d[T ]\d\d:[\d:.Z+-]++)"' % "|".join(TIME_KEYS).encode()
)

_new_value: Final[Callable[[tuple[Series, float | str, int | None]], Value]] = partial(tuple.__new__, Value)
"""Makes a Value without a call in Python, which would be most of the cost of a number."""


class _Layout(Struct, frozen=True):
    """The result of parsing a form."""

    found: ParsedMessage
    series: list[Series]
    indexes: list[int]
    """For each series, the index of its content among the payload's numbers and then `constants`."""

    constants: list[float | str]
    """The contents that the form itself holds, as in `"ON"`."""

    time_number: tuple[str, int] | None
    """The key of the message's time and the index of its number, if the time is a number."""

    existing: dict[tuple[Series, bool], bool]
    discovered: dict[Series, bool]
    """All that the parser has asked about series, with the answers."""

    fixed: dict[int, bytes]
    """The numbers that are no readings, such as a firmware's version, by their index. They belong to the form."""


class _PayloadForm(Struct):
    pieces: list[bytes]
    unusable_times: dict[str, str]
    """Why the text of its time is not used, by its key."""

    is_parsed: bool = False
    layout: _Layout | None = None
    """None until the form comes again, and if only the parser can read it."""

    fixed: dict[int, bytes] = field(default_factory=dict)
    """The last message's numbers at the indexes that a layout has found to be fixed."""

    def set_layout(self, layout: _Layout | None) -> None:
        """Record what the full parser has found for this form."""
        self.is_parsed, self.layout = True, layout
        self.fixed = layout.fixed if layout else {}


class PayloadForms:
    def __init__(self, filters: Filters, exists: Exists) -> None:
        self._filters = filters
        self._exists = exists
        self._forms: BoundedCache[str, _PayloadForm] = BoundedCache(SIZE_BYTES_MAX)

    def read(
        self, topic: str, payload: bytes, now_ns: int, is_discovered: IsDiscovered
    ) -> ParsedMessage | None:
        """Read a message by the cached form of its topic. Return None if it needs the full parser."""
        if len(topic) + len(payload) > MESSAGE_BYTES_MAX:
            return None
        undated, time_key, time_ns = payload, b"", None
        unusable_times: dict[str, str] = {}
        if dated := _TIME_TEXT.search(payload):
            if (time := _time_in_text(dated, now_ns)) is None:
                return None
            time_key, time_ns, unusable_times = dated[1], time.time_ns, time.unusable
            undated = payload[: dated.start(2)] + payload[dated.end(2) :]
        parts = _NUMBER.split(undated)
        pieces = parts[::2]
        # A payload without the text of its time differs from one whose time is empty.
        pieces.append(time_key)
        form = self._forms.get(topic)
        if form is None or form.pieces != pieces or form.unusable_times != unusable_times:
            size_bytes = len(topic) + len(payload) + (len(pieces) + payload.count(b",")) * _PART_BYTES
            self._forms.put(topic, _PayloadForm(pieces, unusable_times), size_bytes)
            return None
        numbers = parts[1::2]
        if form.fixed and form.fixed != (fixed := {index: numbers[index] for index in form.fixed}):
            # A counter of messages changes each time, so its form is never parsed again.
            form.fixed, form.is_parsed = fixed, False
            return None
        if not form.is_parsed or (form.layout and self._is_outdated(form.layout, is_discovered)):
            form.set_layout(self._layout_of(topic, payload, dated, time_ns, now_ns, is_discovered, {}))
        if (layout := form.layout) is None:
            return None
        contents = [*map(float, numbers), *layout.constants]
        if layout.time_number is not None:
            key, index = layout.time_number
            if (time_ns := own_time({key: contents[index]}, now_ns).time_ns) is None:
                return None
        cells = zip(layout.series, map(contents.__getitem__, layout.indexes), repeat(time_ns))
        return replace(layout.found, values=list(map(_new_value, cells)))

    def _is_outdated(self, layout: _Layout, is_discovered: IsDiscovered) -> bool:
        return any(self._exists(*asked) != answer for asked, answer in layout.existing.items()) or any(
            is_discovered(series) != answer for series, answer in layout.discovered.items()
        )

    def _layout_of(
        self,
        topic: str,
        payload: bytes,
        dated: re.Match[bytes] | None,
        time_ns: int | None,
        now_ns: int,
        is_discovered: IsDiscovered,
        fixed: dict[int, bytes],
    ) -> _Layout | None:
        """Parse a payload with placeholders for its numbers. Return None if its form always needs the parser.

        dated: the text of its time, which gives `time_ns`. fixed: the numbers that get no placeholder, by their index.
        """
        marked = _NUMBER.split(payload)
        numbers = marked[1::2]
        # The placeholders are plausible times, so a key that can hold the message's time shows itself.
        placeholders = [now_ns // SECOND_NS - index + 0.125 for index in range(len(numbers))]
        marked[1::2] = [fixed.get(index) or b"%.3f" % each for index, each in enumerate(placeholders)]
        existing: dict[tuple[Series, bool], bool] = {}
        discovered: dict[Series, bool] = {}
        reader = MessageReader(
            topic,
            b"".join(marked),
            now_ns,
            self._filters,
            lambda series, is_text: existing.setdefault((series, is_text), self._exists(series, is_text)),
            lambda series: discovered.setdefault(series, is_discovered(series)),
            labels=KnownLabels(),
        )
        try:
            finish(reader.read())
        except MessageRefused:
            return None
        found = reader.found
        is_named_by_content = (
            found.naming is not NameSource.TOPIC or reader.items.has_found or found.assignments
        )
        if is_named_by_content or found.ahead_ns is not None or not found.values:
            return None

        unread = {placeholder: index for index, placeholder in enumerate(placeholders) if index not in fixed}
        # An escape could hide a second key of a time.
        keys = [] if b"\\" in payload else _TIME_KEY.findall(b"".join(marked))
        if dated and len(keys) != 1:
            return None
        time_number, own_ns = None, time_ns
        if len(keys) == 1 and keys[0][1] in marked[1::2] and float(keys[0][1]) in unread:
            key, placeholder = keys[0][0].decode(), float(keys[0][1])
            time_number = key, unread[placeholder]
            own_ns = own_time({key: placeholder}, now_ns).time_ns
        if not _have_time(found.values, own_ns, dated[2].decode() if dated else None):
            return None
        indexes, constants = _indexes_of(found.values, unread, len(numbers))
        if time_number:
            unread.pop(placeholders[time_number[1]], None)
        if unread and not fixed:
            fixed = {index: numbers[index] for index in unread.values()}
            return self._layout_of(topic, payload, dated, time_ns, now_ns, is_discovered, fixed)
        if unread or not {text for _, text in found.identifiers}.isdisjoint(map(str, placeholders)):
            return None
        series = [value.series for value in found.values]
        return _Layout(
            replace(found, values=[]), series, indexes, constants, time_number, existing, discovered, fixed
        )


def _time_in_text(dated: re.Match[bytes], now_ns: int) -> OwnTime | None:
    """Read the time that a payload has as text. Return None if it is ahead, or no time: no form can report that."""
    time = own_time({dated[1].decode(): dated[2].decode()}, now_ns)
    return None if time.ahead_ns is not None or (time.time_ns is None and not time.unusable) else time


def _have_time(values: list[Value], time_ns: int | None, time_text: str | None) -> bool:
    """Return whether all values have the message's time, and none holds its text, which the form lacks."""
    return all(
        own_ns == time_ns and not (time_text and isinstance(content, str) and time_text in content)
        for _, content, own_ns in values
    )


def _indexes_of(
    values: list[Value], unread: dict[float, int], number_count: int
) -> tuple[list[int], list[float | str]]:
    """Return `indexes` and `constants` of a layout, and remove the placeholders of the values from `unread`."""
    indexes: list[int] = []
    constants: list[float | str] = []
    for _, content, _ in values:
        if isinstance(content, float) and content in unread:
            indexes.append(unread.pop(content))
        else:
            indexes.append(number_count + len(constants))
            constants.append(content)
    return indexes, constants
