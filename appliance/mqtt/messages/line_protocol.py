"""Reads a message in InfluxDB's line protocol. Its series get the names that they get by HTTP."""

from __future__ import annotations

import re
from typing import Final

from appliance.ingest import left_out
from appliance.ingest.influx.reader import LineReader
from appliance.ingest.influx.vocabulary import Vocabulary
from appliance.ingest.readings import STRING, TYPE_MASK, Readings
from appliance.limits import KIB
from appliance.mqtt.messages.collector import TEXTS_MAX, TOO_MANY_TEXTS
from appliance.mqtt.messages.large_messages import TOO_MANY_VALUES, VALUES_MAX
from appliance.mqtt.messages.parsed import MessageRefused, NameSource, ParsedMessage, Value
from appliance.mqtt.messages.payload_times import is_plausible, unit_ns
from appliance.mqtt.messages.text_rules import TOO_LONG
from appliance.mqtt.messages.topics import is_log
from appliance.mqtt.messages.value_filter import ValueFilter
from appliance.times.time_slice import Steps

# No group is possessive: Python 3.11.2 matches such groups wrongly.
_LINE: Final = re.compile(r"(?!\d)(?:[^\s,=:\\]++|\\.)+(?:,(?:[^\s\\]++|\\.)+)? ++(?:[^\s,=\\]++|\\.)+=\S")
"""The beginning of InfluxDB's line protocol. Text like `t=21 h=50` or `12:00 t=21` does not match."""

_LINE_START_CHARACTERS: Final = 64 * KIB
"""The part of a payload in which _LINE must match. Its groups take memory for each repetition."""

_LINE_TIME: Final = re.compile(r" (\d{1,19})\Z", re.ASCII)


def begins_as_line(text: str) -> bool:
    return _LINE.match(text, endpos=_LINE_START_CHARACTERS) is not None


def read_lines(text: str, value_filter: ValueFilter, now_ns: int) -> Steps[bool]:
    """Add the readings of the lines to the result. Return whether the payload must be read as a plain text too."""
    found = value_filter.found
    first_line = text.partition("\n")[0].rstrip()
    timestamp = _LINE_TIME.search(first_line[-20:])
    may_be_sentence = not timestamp and _may_be_sentence(first_line, value_filter)
    if may_be_sentence and is_log(value_filter.topic):
        return True
    reader = LineReader(text.encode(), unit_ns(len(timestamp[1]) if timestamp else 0), Vocabulary())
    yield from reader.read()
    readings = reader.take()
    if not len(readings) and not reader.text_count:
        return True
    found.naming = NameSource.LINE
    is_text = readings.fields & TYPE_MASK == STRING
    if len(readings) - is_text.sum() > VALUES_MAX:
        raise MessageRefused(TOO_MANY_VALUES)
    is_extra = is_text & (is_text.cumsum() > TEXTS_MAX)
    yield from _add_values(readings.select(~is_extra), value_filter, now_ns)
    if is_extra.any():
        found.leave_out(left_out.TEXT, "", first_line, TOO_MANY_TEXTS, int(is_extra.sum()))
    _count_skipped(reader, found)
    return len(readings) == 1 and may_be_sentence and not found.secret_keys


def _may_be_sentence(line: str, value_filter: ValueFilter) -> bool:
    """Return whether a line without a time may be text, as `Error code=5` is."""
    first_word = line.partition(" ")[0]
    is_line = "," in first_word or "\\" in first_word or first_word in value_filter.topic.split("/")
    return not is_line and not value_filter.other_content


def _add_values(readings: Readings, value_filter: ValueFilter, now_ns: int) -> Steps[None]:
    """Add the readings that the filter lets pass, each with its time if that is plausible."""
    found = value_filter.found
    for series, time_ns, value in readings.rows():
        content = value.decode() if isinstance(value, bytes) else value
        is_omitted = value_filter.omits_secret(series[1], content, is_single=False)
        if not is_omitted and value_filter.is_wanted(
            series, content, value_filter.other_content, is_text=isinstance(content, str)
        ):
            own_ns = time_ns if is_plausible(time_ns, now_ns) else None
            if own_ns is None and time_ns > now_ns and not found.values:
                found.ahead_ns = time_ns
            found.values.append(Value(series, content, own_ns))
        yield


def _count_skipped(reader: LineReader, found: ParsedMessage) -> None:
    """Count as left out the texts that are too long, and the lines that cannot be read."""
    if reader.text_count:
        line = reader.first_text.partition(b"\n")[0].decode(errors="replace")
        found.leave_out(left_out.TEXT, "", line, f"not stored: {TOO_LONG}", reader.text_count)
    if reader.first_unreadable:
        unreadable, reason = reader.first_unreadable
        line = unreadable.decode(errors="replace")
        remark = f"a line is not stored: {reason}"
        found.leave_out(left_out.UNREADABLE, "", line, remark, reader.unreadable_count)
