"""The time zone that commands take from TZ, or from a container's host."""

import os
import time
from unittest import mock

import pytest

from appliance.container.host_zone import HOST_ZONE_VARIABLE, adopt_host_zone


@pytest.fixture
def start_with(capsys):
    def start(**variables):
        os.environ.update({"TZ": "", HOST_ZONE_VARIABLE: ""} | variables)
        time.tzset()
        adopt_host_zone()
        return capsys.readouterr().err

    with mock.patch.dict(os.environ):
        yield start
    time.tzset()


@pytest.mark.parametrize("variable", ["TZ", HOST_ZONE_VARIABLE])
@pytest.mark.parametrize("zone", ["America/Los_Angles", "america/los_angeles", "PST", ":Rome", "America"])
def test_an_unknown_zone_gets_a_warning(start_with, variable, zone):
    warning = start_with(**{variable: zone})
    assert repr(zone) in warning
    assert "UTC" in warning


@pytest.mark.parametrize(
    "zone",
    [
        "",
        ":",
        "UTC",
        "UTC0",
        "<+00>0",
        "Africa/Abidjan",
        "Europe/London",
        ":/usr/share/zoneinfo/UTC",
        "CET-1CEST",
    ],
)
def test_a_name_or_a_rule_that_works_gets_no_warning(start_with, zone):
    assert start_with(TZ=zone) == ""


def test_the_containers_own_zone_wins_over_the_hosts(start_with):
    assert start_with(TZ="Asia/Tokyo", **{HOST_ZONE_VARIABLE: "Nowhere"}) == ""
    assert time.tzname[0] == "JST"
