"""A large message of devices is stored whole, and a large forecast makes no series."""

from __future__ import annotations

import json

import pytest

from appliance.mqtt.messages.large_messages import DEVICES_MAX, SMALL_VALUES_MAX
from appliance.mqtt.messages.reader import read_message
from tests.memory_node import NOW_NS

NOW_S = NOW_NS // 10**9
HOURS = [f"2026-01-{5 + hour // 24:02}T{hour % 24:02}:00" for hour in range(48)]
ROW = dict.fromkeys("abcdefghi", 1.5)


def metrics(content: object) -> tuple[list[str], int]:
    """Return the metrics that get numbers, and the count of the refused numbers."""
    found = read_message("a/b", json.dumps(content).encode(), NOW_NS)
    return [metric for (_, metric), value, _ in found.values if isinstance(value, float)], found.counts[
        "refused"
    ]


@pytest.mark.parametrize(
    ("forecast", "count"),
    [
        ([{"start": f"{hour}:00+01:00"} | ROW for hour in HOURS], 432),
        ([{"dt": NOW_S + 3_600 * hour} | ROW for hour in range(40)], 400),
        ([{"dt": 1_000 * (NOW_S + 86_400 * day)} | ROW for day in range(30)], 300),
        ([{"date": f"2026-01-0{day}", "hourly": [ROW] * 8} for day in (5, 6, 7)], 216),
        ([[quarter, 0.3] for quarter in range(192)], 384),
        ({"time": HOURS} | {key: [1.5] * 48 for key in ROW}, 432),
        ({key: dict.fromkeys(HOURS, 1.5) for key in ROW}, 432),
        ([0.3] * 288, 288),
        ([{"name": f"{hour}.{key}", "value": 1.5} for hour in HOURS for key in ROW], 432),
    ],
    ids=["texts", "seconds", "milliseconds", "days", "pairs", "columns", "keys", "prices", "names"],
)
def test_a_large_forecast_is_left_out_and_the_rest_is_stored(forecast: object, count: int) -> None:
    assert metrics({"power": 7, "forecast": forecast}) == (["power"], count)


@pytest.mark.parametrize(
    "panels",
    [
        {f"a{index}": ROW for index in range(24)},
        [ROW] * 24,
        [{"seen": NOW_S - 7 * index} | ROW for index in range(24)],
        [{"seen": f"2026-01-05T10:00:{index:02}Z"} | ROW for index in range(24)],
    ],
)
def test_a_roof_of_panels_is_stored_whole(panels: object) -> None:
    stored, refused_count = metrics({"panels": panels})
    assert (len(stored) >= 216, refused_count) == (True, 0)


@pytest.mark.parametrize("extra", [-1, 0, 1])
def test_a_list_is_left_out_only_above_both_limits(extra: int) -> None:
    assert bool(metrics([ROW] * (DEVICES_MAX + extra))[0]) is (extra <= 0)
    assert bool(metrics([{"a": 1}] * (SMALL_VALUES_MAX + extra))[0]) is (extra <= 0)


def test_tags_stay_beside_a_long_list() -> None:
    assert metrics({"tags": [{"name": "x", "value": 1}], "wave": [0.5] * 300}) == (["tags.x"], 300)


def test_short_lists_of_numbers_stay_beside_a_forecast() -> None:
    assert metrics({"volts": [230, 231], "rates": [{"a": 1}] * 300}) == (["volts.0", "volts.1"], 300)
