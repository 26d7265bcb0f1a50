"""Warnings about alarms whose pattern matches series only if it is split in another way."""

from __future__ import annotations

from dataclasses import replace

import pytest

from appliance.state.alarms import patterns
from appliance.state.alarms.operations import delete_alarm, set_alarm
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.operations import delete_series
from tests.state.alarms.home import Home

ROOM = "zigbee2mqtt/Living room"
HOT = Rule("hot", "zigbee2mqtt", "*", Condition.ABOVE, 30.0, 30.0)


def commands(home: Home, turn_count: int = 10) -> list[str]:
    for _ in range(turn_count):
        home.state.alarms.search_some()
    return [
        text.partition("raftberry alarm set ")[2] for text in home.state.alarms.pattern_warnings().values()
    ]


@pytest.mark.parametrize(
    ("rule", "series", "command"),
    [
        (HOT, (ROOM, "t"), "hot 'zigbee2mqtt/*/*' --above 30"),
        (
            Rule("gone", "zigbee2mqtt", "Living room", Condition.SILENT, for_ns=20 * 10**9),
            (ROOM, "t"),
            f"gone '{ROOM}/*' --silent 20s",
        ),
        (
            Rule("calm", "wind/km", "h", Condition.BELOW, -0.5, 2.0, 600 * 10**9, ("phone",)),
            ("wind", "km/h"),
            "calm wind/km/h --below -0.5 --until 2 --for 10m --to phone",
        ),
    ],
)
def test_the_warning_comes_with_the_series_and_goes_with_it(
    rule: Rule, series: tuple[str, str], command: str
) -> None:
    home = Home(rule)
    home.read(1.0, "other")
    assert commands(home) == []
    home.read(35.0, *series)
    assert commands(home) == [command]
    home.restart()
    assert commands(home) == [command]
    home.commit(delete_series(*series))
    assert commands(home) == []


def test_the_warning_ends_when_the_alarm_is_mended_deleted_or_has_a_series() -> None:
    home = Home(*(replace(HOT, name=name) for name in "abc"))
    home.read(35.0, ROOM)
    assert len(commands(home)) == 3
    home.commit(set_alarm(replace(HOT, name="a", sensor="zigbee2mqtt/*")), delete_alarm("b"))
    assert commands(home, 0) == ["c 'zigbee2mqtt/*/*' --above 30"]
    home.read(1.0, "zigbee2mqtt")
    assert commands(home) == []


def test_a_turn_examines_few_series_and_half_a_search_warns_of_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(patterns, "NAMES_PER_TURN", 2)
    home = Home(HOT)
    for sensor in (ROOM, "a", "b", "c", "d"):
        home.read(1.0, sensor)
    assert [len(commands(home, 1)) for _ in range(3)] == [0, 0, 1]
