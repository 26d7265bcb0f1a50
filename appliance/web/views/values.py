"""The description and the newest reading of a series, in a form that JSON and JavaScript can hold."""

from __future__ import annotations

import math
import zlib
from contextlib import suppress
from operator import attrgetter
from typing import Any, Final, Literal

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message
from msgspec import UNSET, Struct, UnsetType, field

from appliance.devices.description import Description, Kind
from appliance.errors import NotApplied
from appliance.model import MeterKind
from appliance.names.roll_ups import rolled_from
from appliance.node.reads.liveness import Silence
from appliance.node.reads.newest import is_corrected, newest
from appliance.node.standby import AnyNode
from appliance.state import StateMachine
from appliance.state.results import SeriesLatest
from appliance.times.nanoseconds import DAY_NS, MILLISECOND_NS
from appliance.tsdb.series.row import Series

SAFE_INTEGER_MAX: Final = 1 << 53
"""The highest number up to which JavaScript holds every whole number. A higher one is sent as text."""


class DescribedSeries(Struct, kw_only=True):
    """The names of a series, and the fields of its description."""

    sensor: str
    metric: str
    title: str
    """The name that stands alone, such as `Freezer Temperature`."""

    name: str
    device: str
    device_name: str
    room: str
    unit: str
    kind: Kind
    meter_kind: MeterKind
    device_class: str = field(name="class")
    words: tuple[str, str] | None
    """The words for 0 and for 1."""

    number_words: tuple[tuple[float, str], ...]
    """Other numbers, each with its word."""

    diagnostic: bool
    hidden: bool
    device_hidden: bool
    pinned: bool


class SeriesRow(DescribedSeries, kw_only=True):
    """The numbers and the text of a name, with the newer of their newest readings."""

    value: float | str | UnsetType = UNSET
    """A string stands for NaN, an infinity or an integer that is too large for JavaScript."""

    text: str | UnsetType = UNSET
    time_ms: float | UnsetType = UNSET
    alarm: Literal["ringing", "muted"] | None
    silent_ms: int | None
    """The time for which an alarm lets the sensor be silent."""

    thresholds: list[float]
    """The limits of its alarms, across which a page must not round its value."""

    version: int
    """See `version_of`."""

    silence: Literal["offline", "silent"] | None = None
    silence_since_ms: float | None = None

    async def mark_silence(self, node: AnyNode, heard_ms: float | None = None) -> None:
        """Mark the row if its series is silent. heard_ms: the last reading on its tile, if it has one."""
        now_ms = node.cluster_clock.wall_ns() / MILLISECOND_NS
        is_state = self.kind is Kind.STATE or self.text is not UNSET
        # The heartbeat of a device excuses an old value, such as a set point.
        is_device_old = heard_ms is not None and now_ms - heard_ms > DAY_NS / MILLISECOND_NS
        try:
            found = await node.silence_of(
                self.sensor, self.metric, is_age_enough=is_device_old and not is_state
            )
        except NotApplied:
            return
        since_ms = found.since_ns / MILLISECOND_NS if found else 0
        if found and found.cause in ("offline", "invalid"):
            self.silence = "offline" if found.cause == "offline" else "silent"
            self.silence_since_ms = since_ms
        elif self.time_ms is not UNSET:
            seen_ms = max(self.time_ms, self._late_arrival_ms(node))
            if self._is_silent(found, now_ms, seen_ms, heard_ms or 0):
                self.silence = "silent"
                self.silence_since_ms = max(since_ms, seen_ms) if seen_ms < now_ms else since_ms

    def _late_arrival_ms(self, node: AnyNode) -> float:
        series = node.state.find_series(self.sensor, self.metric)
        return node.state.late_arrivals.seen_ns(series.row) / MILLISECOND_NS if series else -math.inf

    def _is_silent(self, found: Silence | None, now_ms: float, seen_ms: float, heard_ms: float) -> bool:
        """Return whether the value is too old: by an alarm on silence, by its sender's habit, or else after a day."""
        if self.silent_ms and self.text is UNSET:
            return now_ms - seen_ms > self.silent_ms
        if found is None or found.cause != "old":
            return found is not None
        seen_ms = max(seen_ms, found.since_ns / MILLISECOND_NS)
        # States and texts are often sent only when they change.
        if self.kind is Kind.STATE:
            seen_ms = max(seen_ms, found.seen_ns / MILLISECOND_NS, heard_ms)
        return self.text is UNSET and now_ms - seen_ms > DAY_NS / MILLISECOND_NS

    async def take_due(self, node: AnyNode) -> None:
        """Take the newest reading up to now, if the series has some that were written ahead. Raises NotApplied."""
        name, now_ns = (self.sensor, self.metric), node.cluster_clock.wall_ns()
        for is_text in (False, True):
            series = node.state.find_series(*name, is_text=is_text)
            present = node.state.present_reading(series)
            if series and (present is None or present.time < series.last_time):
                due = await newest(node, name, is_text=is_text, end=now_ns + 1)
                if (
                    due
                    and not due.time / MILLISECOND_NS
                    <= (self.time_ms or -math.inf)
                    <= now_ns / MILLISECOND_NS
                ):
                    self.take(due)

    def take_number(self, time_ns: int, value: float) -> None:
        self.value = as_json_number(value)
        self.time_ms = time_ns / MILLISECOND_NS

    async def correct(self, node: AnyNode, end: int | None = None) -> None:
        """Replace the row's reading by the newest corrected one before `end`, if the series has corrections.

        Raises NotApplied.
        """
        name = self.sensor, self.metric
        if not is_corrected(node.state, name):
            return
        found = [await newest(node, name, is_text=is_text, end=end) for is_text in (False, True)]
        self.take(max(filter(None, found), key=attrgetter("time"), default=None))

    def take(self, latest: SeriesLatest | None) -> None:
        """Set the row's value or text, and its time, from `latest`. None clears them."""
        self.value = self.text = self.time_ms = UNSET
        if latest and isinstance(latest.value, str):
            self.text = latest.value
            self.time_ms = latest.time / MILLISECOND_NS
        elif latest and not isinstance(latest.value, str):
            self.take_number(latest.time, latest.value)

    def take_newer_text(self, texts: Series | None) -> None:
        """Replace the row's number by the last reading of the text series `texts`, if that is newer."""
        if texts is None or texts.value_type is None:
            return
        time_ms = texts.last_time / MILLISECOND_NS
        if self.time_ms is UNSET or self.time_ms < time_ms:
            self.value = UNSET
            self.text = texts.last_text
            self.time_ms = time_ms


async def certain_silence(node: AnyNode, sensor: str, metric: str) -> Silence | None:
    """Return the silence of a series whose device is offline, sends only NaN, or has missed its regular interval."""
    with suppress(NotApplied):
        if (found := await node.silence_of(sensor, metric)) and found.cause != "old":
            return found
    return None


def version_of(state: StateMachine, description: Description) -> int:
    """Return a number that every change of a series alters, except an appended reading.

    The node and the pages keep what they have computed from its readings only for one version.
    """
    corrections = state.corrections.present
    source = description.sensor, rolled_from(description.metric)[0]
    facts: list[object] = [description.kind, description.meter_kind]
    for names in dict.fromkeys(
        [(description.sensor, description.metric), *(link.names for link in corrections.chain(source))]
    ):
        facts.append([correction.id for correction in corrections.of_series(names).corrections])
        if series := state.find_series(*names):
            facts += series.series_ref, series.dropped_before, series.imported
            facts += state.delete_count(*names), state.rewrite_stamp(series)
    return zlib.crc32(repr(facts).encode())


def described(description: Description) -> dict[str, Any]:
    """Return the arguments for a DescribedSeries, or for a record that extends it."""
    return {
        "sensor": description.sensor,
        "metric": description.metric,
        "title": description.title,
        "name": description.name,
        "device": description.device,
        "device_name": description.device_name,
        "room": description.room,
        "unit": description.unit,
        "kind": description.kind,
        "meter_kind": description.meter_kind,
        "device_class": description.device_class,
        "words": description.words,
        "number_words": description.number_words,
        "diagnostic": description.diagnostic,
        "hidden": description.hidden,
        "device_hidden": description.device_hidden,
        "pinned": description.pinned,
    }


def message_json(message: Message) -> dict[str, Any]:
    """Return a protobuf message as a JSON object, with the .proto's field names and with default values."""
    return MessageToDict(message, always_print_fields_with_no_presence=True, preserving_proto_field_name=True)


def as_json_number(value: float | int) -> float | int | str:
    """Return a number, or its text if it is NaN, infinite, or too large for JavaScript."""
    if isinstance(value, int):
        return value if abs(value) <= SAFE_INTEGER_MAX else str(value)
    return value if math.isfinite(value) else str(value)
