"""The forecast of a change of policies, and the series that roll-ups need."""

import pytest

from appliance.model import ValueType
from appliance.names.policies import Policy, RollUp
from appliance.names.roll_ups import CalendarWidth, roll_up_metric
from appliance.state import StateOptions
from appliance.state.operations import set_series
from appliance.state.retention import policy_forecast
from appliance.state.retention.policies import set_policy
from appliance.times.calendar_windows import parse_step
from appliance.times.time_slice import finish
from tests.state.alarms.batches import Reading, write_batch
from tests.state.fakes import Cluster, write

DAY = 86_400 * 10**9
HOUR = DAY // 24
NOW = 100 * DAY
ALL = Policy("*", "*", 50 * DAY, (RollUp(DAY, 0),))
OF_A = Policy("a", "m**", 90 * DAY)
OF_ALL_A = Policy("a*", "*", 95 * DAY, (RollUp(HOUR, 0),))


def house():
    """Return a state that has space for 50 series, of which 7 hold numbers."""
    node = Cluster(StateOptions(series_max=10))
    firsts = {
        ("a", "m"): 5,
        ("a", "n"): 30,
        ("ab", "m"): 20,
        ("ab", "o"): 70,
        ("b", "m"): 1,
        ("ab", "m@1h.max"): 2,
    }
    readings = [Reading(*names, days * DAY, 1.0) for names, days in firsts.items()]
    node.commit(write_batch(node.state, [*readings, Reading("ab", "t", 80 * DAY, "text")]))
    node.commit(set_series("ab", "empty", unit="W", labels={}), *map(set_policy, (ALL, OF_A, OF_ALL_A)))
    return node


def forecast_of(node, wanted, deleted=()):
    before = dict(node.state.retention.policies.policies)
    forecast = policy_forecast.PolicyForecast(node.state.retention, wanted, NOW, deleted)
    finish(forecast.compute())
    assert node.state.retention.policies.policies == before
    return forecast


def test_a_shorter_policy_counts_its_losses_the_roll_ups_that_end_and_the_series_that_it_needs(monkeypatch):
    monkeypatch.setattr(policy_forecast, "ITEMS_PER_STEP", 2)
    found = forecast_of(house(), [Policy("a*", "*", 30 * DAY, (RollUp(DAY, 0),))])
    # a/n, ab/m, ab/o and the text. Only b/m has roll-ups of another policy to come.
    assert (found.series_count, found.new_series_count, found.free_series_count) == (4, 12, 50 - 7 - 4)
    assert (found.losing_series_count, found.oldest_lost_unix_nano) == (2, 20 * DAY)
    assert found.losing == {70 * DAY: {("a", "n"), ("ab", "m")}}
    assert (list(found.ended_widths), found.overruling, found.displaced) == ([HOUR], {OF_A: 1}, {})


@pytest.mark.parametrize(("days", "displaced"), [(94, {OF_ALL_A: 3}), (95, {})])
def test_a_longer_pattern_displaces_a_policy_that_keeps_more(days, displaced):
    found = forecast_of(house(), [Policy("ab*", "*", days * DAY)])
    assert (found.displaced, list(found.ended_widths), found.successors) == (displaced, [HOUR], {})
    assert (found.losing_series_count, found.oldest_lost_unix_nano) == (0, 0)


def test_the_roll_ups_end_with_the_last_policy_of_a_series():
    node = house()
    found = forecast_of(node, [], list(node.state.retention.policies.policies))
    assert HOUR in found.ended_widths


def test_a_delete_names_the_policies_that_take_over():
    found = forecast_of(house(), [], [("a*", "*"), ("a", "m**")])
    assert (list(found.successors), found.losing_series_count, found.oldest_lost_unix_nano) == (
        [ALL],
        3,
        5 * DAY,
    )


@pytest.mark.parametrize(
    ("metric", "missing", "reason"),
    [
        ("x" * 191, 4, ""),
        ("x" * 192, 0, "would have 201 bytes"),
        ("m", 3, ""),
        ("n", 0, "holds floats of an earlier"),
    ],
)
def test_a_roll_up_needs_four_names_that_fit_and_hold_no_other_type(metric, missing, reason):
    node = Cluster()
    node.commit(write([1], [1], "s", metric, value_type=ValueType.INTEGER))
    node.commit(
        write([0], [1], "s", "m@1d.max", value_type=ValueType.INTEGER), write([0], [1.0], "s", "n@1d.max")
    )
    count, said = node.state.retention.roll_up_needs(node.state.find_series("s", metric), DAY)
    assert (count, reason in said, bool(said)) == (missing, True, bool(reason))
    found = forecast_of(node, [Policy("s", metric, 0, (RollUp(DAY, 0),))])
    assert (found.refused_count, found.first_refusal) == (bool(said), said and f"s/{metric} to 1d: {said}")


def test_a_series_with_a_new_zone_in_its_name_counts_as_the_roll_up_that_it_would_become():
    node, width = Cluster(), CalendarWidth(parse_step("1d"), "Europe/Rome")
    node.commit(write([DAY], [1.0], "s", roll_up_metric("m", width, "max")))
    found = forecast_of(node, [Policy("s", "*", 2 * DAY, (RollUp(width, 0),))])
    assert (found.series_count, found.losing_series_count) == (0, 0)
