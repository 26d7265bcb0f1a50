"""An alarm that is replaced or deleted while it rings or is muted."""

from __future__ import annotations

from dataclasses import replace

import pytest

from appliance import features
from appliance.state.alarms.operations import delete_alarm, mute_alarm, set_alarm, set_alarm_target
from appliance.state.alarms.rules import Target
from appliance.state.alarms.texts import sentence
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


@pytest.mark.parametrize("edit", [set_alarm(replace(WARM, limit=-2.0)), delete_alarm(WARM.name)])
def test_only_the_broker_is_told_of_the_end(edit) -> None:
    home = ringing_home()
    home.commit(edit)
    assert told(home) == [(False, ["broker"])]
    assert (
        sentence(home.state.alarms.events.by_id[2])
        == "freezer temperature: the alarm was deleted or set anew"
    )
    assert not home.state.alarms.told_names("broker")


def test_a_broker_that_is_no_target_any_more_is_not_told_that_the_new_alarm_rings() -> None:
    home = ringing_home()
    home.commit(set_alarm(replace(WARM, to=("phone",))))
    assert told(home) == [(False, ["broker"]), (True, ["phone"])]
    assert not home.state.alarms.told_names("broker")


def test_a_mute_until_it_is_over_outlasts_an_edit_and_no_more() -> None:
    home = ringing_home()
    home.read(-11.0)
    home.commit(mute_alarm(WARM.name), set_alarm(replace(WARM, limit=-8.0)))
    home.reopen()
    home.read(-5.0)
    assert told(home) == [(False, ["broker"])]
    home.read(-18.0)
    home.wait(MINUTE)
    home.read(-5.0)
    assert told(home)[1:] == [(False, ["broker", "phone"]), (True, ["broker", "phone"])]


def test_a_mute_for_a_time_outlasts_an_edit_that_ends_the_ringing() -> None:
    home = ringing_home()
    home.commit(mute_alarm(WARM.name, for_ns=60 * MINUTE), set_alarm(replace(WARM, limit=-2.0)))
    home.read(3.0)
    home.wait(59 * MINUTE)
    assert told(home) == [(False, ["broker"])]
    assert [event.reminder for event in home.wait(MINUTE)] == [True]


def test_a_muted_silence_stays_muted() -> None:
    home = Home(SILENT)
    home.wait(15 * MINUTE)
    home.commit(mute_alarm(SILENT.name), set_alarm(replace(SILENT, for_ns=MINUTE)))
    home.wait(15 * MINUTE)
    assert told(home) == []


def test_a_target_that_an_edit_adds_is_not_told_the_end_of_a_muted_alarm() -> None:
    home = Home(replace(WARM, to=("phone",)))
    home.commit(set_alarm_target(Target("mail", "json", "http://mail.example/hook")))
    home.read(-5.0)
    home.commit(mute_alarm(WARM.name), set_alarm(replace(WARM, to=("mail",))))
    home.read(-18.0)
    home.wait(MINUTE)
    assert told(home) == []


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
