"""The stored position of `forward` in the log, and the times of the readings that were sent."""

from __future__ import annotations

import msgspec
import pytest

from appliance import limits
from appliance.times.nanoseconds import HOUR_NS
from appliance.tools.forward.position import Position, SentTimes


def test_the_last_hour_of_each_series_is_remembered():
    sent = SentTimes()
    sent.add("kitchen", "temperature", 5 * HOUR_NS + 7)
    sent.add("kitchen", "temperature", 3 * HOUR_NS)
    sent.add("cellar", "temperature", -1)
    again = SentTimes()
    for content in sent.encode():
        again.decode(content)
    assert again.last_hour_ns("kitchen", "temperature") == 5 * HOUR_NS
    assert again.last_hour_ns("cellar", "temperature") == -HOUR_NS
    assert again.last_hour_ns("kitchen", "humidity") is None


@pytest.mark.slow
def test_many_series_are_divided_over_keys():
    sent = SentTimes()
    for number in range(30_000):
        sent.add(f"s{number}", "m", number * HOUR_NS)
    parts = list(sent.encode())
    assert len(parts) == 2
    assert max(map(len, parts)) <= limits.VALUE_BYTES_MAX
    again = SentTimes()
    for content in reversed(parts):
        again.decode(content)
    assert all(again.last_hour_ns(f"s{number}", "m") == number * HOUR_NS for number in range(30_000))


def test_a_position_keeps_its_stored_form():
    stored = (
        b'{"cluster_id":"c","after_index":9,"sensor":null,"start_ns":null,"settled":'
        b'{"cluster_id":"c","after_index":7,"sensor":"hall","start_ns":5,"settled":null}}'
    )
    position = Position("c", 9, last_durable=Position("c", 7, "hall", 5))
    assert msgspec.json.encode(position) == stored
    assert msgspec.json.decode(stored, type=Position) == position
