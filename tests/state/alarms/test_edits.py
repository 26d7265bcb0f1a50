"""An alarm that is replaced or deleted while it fires or is muted."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance import features
from appliance.errors import ConditionFailed
from appliance.state.alarms.operations import mute_alarm, set_alarm, set_alarm_target
from appliance.state.alarms.rules import Condition, Target, rule_message
from raftberry.internal.v1.command_pb2 import Operation
from tests.state.alarms.home import FREEZER, MINUTE, PHONE, SILENT, Home

WARM = replace(FREEZER, for_ns=0)


def firing_home() -> Home:
    home = Home(WARM)
    home.commit(set_alarm_target(Target("broker", "mqtt", "mqtt:home/alarms")))
    home.read(-5.0)
    return home


def notifications(home: Home) -> list[tuple[bool, list[str]]]:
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
    assert notifications(home) == [(False, ["phone"])]
    home.wait(60 * MINUTE)
    assert notifications(home)[1:] == [(True, ["phone"])]


@pytest.mark.parametrize(
    ("changes", "value", "state"),
    [
        ({}, -5.0, "muted"),
        # Between its limits, the alarm stays bad only under the same condition.
        ({}, -11.0, "muted"),
        ({"condition": Condition.BELOW, "limit": -30.0, "until": 0.0}, -11.0, "quiet"),
        ({"to": ("phone",)}, -5.0, "muted"),
        ({"for_ns": 15 * MINUTE}, -5.0, "muted"),
        ({"for_ns": 15 * MINUTE + 1}, -5.0, "running"),
    ],
)
def test_a_muted_alarm_fires_on_after_an_edit_and_those_who_heard_of_it_hear_of_its_end(
    changes, value, state
) -> None:
    home = Home(FREEZER)
    home.read(-5.0)
    home.wait(10 * MINUTE)
    home.read(value)
    home.commit(mute_alarm("freezer", for_ns=5 * MINUTE), set_alarm(replace(FREEZER, **changes)))
    assert home.state.alarms.state_counts(home.state.elapsed_ns) == {state: 1}
    home.read(-20.0)
    home.wait(15 * MINUTE)
    assert notifications(home) == [(False, ["phone"])]


def replacing(old, new):
    operation = set_alarm(new)
    operation.set_alarm.replaces.CopyFrom(rule_message(old))
    return operation


def test_a_renamed_alarm_keeps_its_mute_and_its_place_at_the_limit(monkeypatch) -> None:
    monkeypatch.setattr("appliance.limits.ALARM_RULES_MAX", 1)
    home = Home(WARM)
    home.read(-5.0)
    home.commit(mute_alarm("freezer"), replacing(WARM, replace(WARM, name="chest")))
    assert list(home.state.alarms.rules) == ["chest"]
    assert home.state.alarms.state_counts(home.state.elapsed_ns) == {"muted": 1}
    assert notifications(home) == []
    home.read(-20.0)
    home.wait(15 * MINUTE)
    assert notifications(home) == [(False, ["phone"])]


@pytest.mark.parametrize(
    "operation",
    [
        replacing(FREEZER, replace(WARM, limit=-8.0)),
        replacing(replace(WARM, name="gone"), replace(WARM, name="gone")),
        replacing(WARM, replace(WARM, name=SILENT.name)),
        Operation(set_alarm={"rule": rule_message(FREEZER), "if_new": True}),
    ],
)
def test_an_alarm_is_not_set_against_its_expectation(operation) -> None:
    home = Home(WARM, SILENT)
    before = home.state.alarms.records()
    assert isinstance(home.apply(operation).results[0].error, ConditionFailed)
    assert home.state.alarms.records() == before


def test_an_edit_that_keeps_the_condition_ends_the_alarm_only_at_the_old_level() -> None:
    for level, expected in ((features.V0_9, [(False, ["phone"]), (True, ["phone"])]), (features.V0_10, [])):
        home = Home(WARM, level=level)
        home.read(-5.0)
        home.commit(replacing(WARM, replace(WARM, name="chest")))
        assert notifications(home) == expected


def test_an_escalated_alarm_stays_so_through_a_rename_and_notifies_a_new_further_target() -> None:
    home = firing_home()
    home.commit(*(set_alarm_target(replace(PHONE, name=name)) for name in ("ben", "carl")))
    escalating = replace(WARM, to=("phone", "broker"), then=("ben",), after_ns=MINUTE)
    home.commit(set_alarm(escalating))
    home.wait(MINUTE)
    home.commit(replacing(escalating, replace(escalating, name="chest", then=("ben", "carl"))))
    home.wait(60 * MINUTE)
    home.read(-20.0)
    home.wait(MINUTE)
    everybody = ["phone", "broker", "ben", "carl"]
    assert notifications(home) == [
        (True, ["ben"]),
        (False, ["broker"]),
        (True, ["broker", "carl"]),
        (False, everybody),
    ]
