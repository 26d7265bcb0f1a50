"""An alarm that is replaced or deleted while it rings or is muted."""

from __future__ import annotations

from dataclasses import replace

import pytest

from appliance import features
from appliance.state.alarms.operations import mute_alarm, set_alarm, set_alarm_target
from appliance.state.alarms.rules import Target
from tests.state.alarms.home import FREEZER, MINUTE, SILENT, Home

WARM = replace(FREEZER, for_ns=0)


def ringing_home(level: int = features.LEVEL) -> Home:
    home = Home(WARM, level=level)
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


def test_a_cluster_of_an_earlier_level_forgets_the_mute_and_tells_no_broker() -> None:
    home = ringing_home(features.EDITED_ALARMS - 1)
    home.commit(mute_alarm(WARM.name, for_ns=60 * MINUTE), set_alarm(WARM))
    assert told(home) == [(True, ["broker", "phone"])]
