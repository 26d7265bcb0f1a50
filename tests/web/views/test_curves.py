"""The small curves: means of half-hours, read once for all pages."""

from __future__ import annotations

import math

import pytest

from appliance.web.views import curves as module
from appliance.web.views.curves import WINDOW_COUNT, WINDOW_MS, Curves, usual_ms_of
from appliance.web.views.read_slots import ReadSlots
from tests.state.fakes import Cluster, write
from tests.web.fakes import StateNode, client

NS_PER_MS = 1_000_000
BEGIN_MS = 1_000 * WINDOW_MS


def node_with(*readings: tuple[int, float], sensor: str = "s") -> StateNode:
    """Return a node with readings: (ms after BEGIN_MS, value)."""
    cluster = Cluster()
    times = [(BEGIN_MS + after_ms) * NS_PER_MS for after_ms, _ in readings]
    cluster.apply(write(times, [value for _, value in readings], sensor))
    return StateNode(cluster)


async def test_a_curve_has_the_mean_of_each_half_hour_and_gaps() -> None:
    end_ms = WINDOW_COUNT * WINDOW_MS
    node = node_with((-1, 99.0), (0, 1.0), (1, 3.0), (2 * WINDOW_MS, 5.0), (end_ms - 1, 7.0), (end_ms, 99.0))
    (curve,) = await Curves(node, ReadSlots()).find([("s", "m")], BEGIN_MS)
    assert list(curve.means[:3])[::2] == [2.0, 5.0]
    assert math.isnan(curve.means[1])
    assert curve.means[-1] == 7.0
    assert sum(map(math.isfinite, curve.means)) == 3
    assert all(result.is_closed for result in node.results)


async def test_a_curve_is_read_once_until_it_is_old(monkeypatch: pytest.MonkeyPatch) -> None:
    node = node_with((0, 1.0))
    curves = Curves(node, ReadSlots())
    for _ in range(3):
        await curves.find([("s", "m")], BEGIN_MS)
    assert len(node.specs) == 1
    await curves.find([("s", "m")], BEGIN_MS + WINDOW_MS)
    assert len(node.specs) == 2
    monkeypatch.setattr(module, "KEPT_S", -1.0)
    await curves.find([("s", "m")], BEGIN_MS + WINDOW_MS)
    assert len(node.specs) == 3


async def test_the_curves_read_longest_ago_are_forgotten_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "CURVES_MAX", 2)
    node = node_with((0, 1.0))
    curves = Curves(node, ReadSlots())
    for sensor in ("a", "b", "c", "b", "a"):
        await curves.find([(sensor, "m")], BEGIN_MS)
    assert [spec.sensor for spec in node.specs] == ["a", "b", "c", "a"]


@pytest.mark.parametrize(
    ("counts", "usual_ms"),
    [
        ([0] * 48, None),
        ([1] + [0] * 47, None),
        ([30] * 48, 60_000),
        # Once in two hours.
        ([1, 0, 0, 0] * 12, 7_200_000),
        # Each minute, and off for half of the day.
        ([30] * 12 + [0] * 24 + [30] * 12, 60_000 * 2),
    ],
)
def test_the_usual_interval_is_computed_from_the_number_of_readings(
    counts: list[float], usual_ms: int | None
) -> None:
    found = usual_ms_of(counts)
    assert found == usual_ms or (found is not None and usual_ms and abs(found / usual_ms - 1) < 0.05)


@pytest.mark.parametrize(
    ("values", "is_switch"),
    [
        ((0, 1, 0, 0, 1, 1, 1), True),
        ((0, 0, 0, 0, 0, 0, 0), True),
        ((0, 1, 0, 0.5, 1, 1, 1), False),
        ((0, 1, 2, 1, 0, 3, 3), False),
        ((-1, 0, -1, 0, 0, -1, 0), False),
        ((0, 1, math.nan, 0, 1, 1, 1), True),
    ],
)
async def test_a_door_is_known_by_its_readings(values: tuple[float, ...], is_switch: bool) -> None:
    node = node_with(*((place * WINDOW_MS // 3, value) for place, value in enumerate(values)))
    (curve,) = await Curves(node, ReadSlots()).find([("s", "m")], BEGIN_MS)
    assert curve.is_switch == is_switch


async def test_curves_come_in_the_order_in_which_they_are_asked_for() -> None:
    async with client(node_with((0, 1.0))) as http:
        answer = (await http.get("/api/v1/curves", params={"s": ["b\nm", "s\nm"]})).json()
        refused = await http.get("/api/v1/curves", params={"s": [f"s{number}\nm" for number in range(21)]})
    assert [curve["sensor"] for curve in answer["curves"]] == ["b", "s"]
    assert answer["step_ms"] == WINDOW_MS
    assert answer["begin_ms"] % WINDOW_MS == 0
    assert answer["curves"][0] == {
        "sensor": "b",
        "metric": "m",
        "mean": [None] * 48,
        "usual_ms": None,
        "is_switch": False,
        "is_constant": False,
        "today": None,
    }
    assert refused.status_code == 400
