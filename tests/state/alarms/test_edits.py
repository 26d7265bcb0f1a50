"""An alarm that is replaced or deleted while it rings or is muted."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.state.alarms.operations import mute_alarm, set_alarm, set_alarm_target
from appliance.state.alarms.rules import Condition, Target
from tests.state.alarms.home import FREEZER, MINUTE, SILENT, Home

WARM = replace(FREEZER, for_ns=0)


def ringing_home() -> Home:
    home = Home(WARM)
    home.commit(set_alarm_target(Target("broker", "mqtt", "mqtt:home/alarms")))
    home.read(-5.0)
    return home


def told(home: Home) -> list[tuple[bool, list[str]]]:
    """Return the events after the first one that have messages."""
    home.wait(0)
    events = list(home.state.alarms.events.by_id.values())[1:]
    return [(one.ringing, [notice.target for notice in one.notices]) for one in events if one.notices]


@pytest.mark.parametrize("rule", [SILENT, FREEZER])
def test_a_muted_alarm_that_gets_a_longer_time_waits_for_it(rule) -> None:
    home = Home(rule)
    home.read(-5.0)
    home.read(20.0, "greenhouse")
    home.wait(15 * MINUTE)
    longer = replace(rule, for_ns=24 * 60 * MINUTE)
    home.commit(mute_alarm(rule.name, for_ns=60 * MINUTE), set_alarm(longer))
    home.wait(23 * 60 * MINUTE)
    assert told(home) == []
    home.wait(60 * MINUTE)
    assert told(home) == [(True, ["phone"])]


@pytest.mark.parametrize(
    ("changes", "value", "state", "told_of_end"),
    [
        ({}, -5.0, "muted", [(False, ["phone"])]),
        # Between its limits, the alarm stays bad only under the same condition.
        ({}, -11.0, "muted", [(False, ["phone"])]),
        ({"condition": Condition.BELOW, "limit": -30.0, "until": 0.0}, -11.0, "quiet", []),
        ({"to": ("phone",)}, -5.0, "muted", []),
        ({"for_ns": 15 * MINUTE}, -5.0, "muted", [(False, ["phone"])]),
        ({"for_ns": 15 * MINUTE + 1}, -5.0, "running", []),
    ],
)
def test_a_muted_alarm_rings_on_after_an_edit_and_those_who_heard_of_it_hear_of_its_end(
    changes, value, state, told_of_end
) -> None:
    home = Home(FREEZER)
    home.read(-5.0)
    home.wait(10 * MINUTE)
    home.read(value)
    home.commit(mute_alarm("freezer", for_ns=5 * MINUTE), set_alarm(replace(FREEZER, **changes)))
    assert home.state.alarms.state_counts(home.state.elapsed_ns) == {state: 1}
    home.read(-20.0)
    home.wait(15 * MINUTE)
    assert told(home) == told_of_end
