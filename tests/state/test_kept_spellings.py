"""A policy or an alarm that is stored with combining characters also holds for series that begin later."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.names.policies import Policy
from appliance.names.spelling import kept_name
from appliance.state.retention.policies import set_policy
from tests.state.alarms.home import FREEZER, MINUTE, Home

SPELLED = "Tu\u0308r"
COMPOSED = "T\u00fcr"


def name_of_write(home: Home) -> tuple[str, str]:
    return kept_name(home.state.keeps_spelling, SPELLED, "temperature")


@pytest.mark.parametrize(
    ("globs", "kept"),
    [
        ([SPELLED], SPELLED),
        ([SPELLED + "*"], SPELLED),
        ([COMPOSED + "*"], COMPOSED),
        ([SPELLED + "*", COMPOSED + "*"], COMPOSED),
    ],
)
def test_a_new_series_does_not_fall_to_a_shorter_policy(globs: list[str], kept: str) -> None:
    home = Home()
    home.commit(set_policy(Policy("*", "*", MINUTE)))
    for glob in globs:
        home.commit(set_policy(Policy(glob, "*", 90 * MINUTE)))
    name = name_of_write(home)
    policy = home.state.retention.policies.find(*name)
    assert policy is not None
    assert (name[0], policy.keep_ns) == (kept, 90 * MINUTE)


@pytest.mark.parametrize(("glob", "kept"), [(SPELLED + "*", SPELLED), (COMPOSED, COMPOSED), ("*", COMPOSED)])
def test_an_alarm_fires_for_a_new_series(glob: str, kept: str) -> None:
    home = Home(replace(FREEZER, sensor=glob))
    home.read(5.0, *name_of_write(home))
    assert [(event.sensor, event.ringing) for event in home.wait(11 * MINUTE)] == [(kept, True)]


def test_an_alarm_for_other_series_keeps_no_spelling() -> None:
    home = Home(replace(FREEZER, sensor=SPELLED, metric="battery"))
    assert name_of_write(home)[0] == COMPOSED


@pytest.mark.parametrize(("stored", "glob"), [(SPELLED, COMPOSED), (COMPOSED, SPELLED)])
def test_writes_reach_a_stored_series_in_its_own_spelling(stored: str, glob: str) -> None:
    home = Home(replace(FREEZER, sensor=glob))
    home.read(5.0, stored)
    assert name_of_write(home)[0] == stored
