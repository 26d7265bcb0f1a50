"""An alarm on a roll-up evaluates complete windows with the chart's means, however the readings are cut into writes."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence

import pytest
from msgspec.structs import replace

from appliance import features
from appliance.alarms import roll_ups
from appliance.names.policies import Policy, RollUp
from appliance.state.alarms.operations import set_alarm
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.corrections import add_correction, delete_correction
from appliance.state.retention import complete_windows
from appliance.state.retention.policies import set_policy
from appliance.times.nanoseconds import SECOND_NS
from tests.replication.harness import RARE_HEARTBEATS, Cluster, cluster
from tests.replication.retention.writing import submit, write
from tests.state.corrections.changes import strike, within
from tests.state.fakes import seeds

pytestmark = pytest.mark.slow

WIDTH_S = 600
POLICY = Policy("*", "*", 0, (RollUp(WIDTH_S * SECOND_NS, 0),))
WARM = Rule("warm", "s*", "m@10m.mean", Condition.ABOVE, 8.0, 8.0)

Readings = Sequence[tuple[int, float]]


class Site:
    """A cluster with a policy. Times are seconds from the start of a window that has just begun."""

    def __init__(self, made: Cluster, *rules: Rule) -> None:
        self.made = made
        submit(made, made.elect(60_000), set_policy(POLICY), *map(set_alarm, rules))
        self.zero_s = (made.clock.wall_ns() // SECOND_NS // WIDTH_S + 1) * WIDTH_S
        self.run_to(0)

    def run_to(self, second: int) -> None:
        self.made.run_for(max((self.zero_s + second) * 1_000 - self.made.clock.wall_ns() // 1_000_000, 0))

    def send(self, readings: Readings, sensor: str = "s") -> None:
        times = [(self.zero_s + second) * SECOND_NS for second, _ in readings]
        self.submit(write(times, [value for _, value in readings], sensor, "m"))

    def submit(self, operation) -> None:
        submit(self.made, self.made.leader, operation)

    @property
    def state(self):
        return self.made.leader.core.state

    def fired(self) -> list[float]:
        events = self.state.alarms.events.by_id.values()
        return [round(event.value, 6) for event in events if event.ringing and event.sensor == "s"]

    def instance(self):
        return self.state.alarms.instances[WARM.name, "s", WARM.metric]


def regular(start: int, end: int, value: float) -> Readings:
    return [(second, value) for second in range(start, end, 30)]


CHANGES = [(-5_000, 4.0), (-4_100, 4.1), (-3_900, 4.0), (-2_200, 4.2), (-1_300, 4.1), (-100, 4.0)]


@pytest.fixture
def made() -> Iterator[Cluster]:
    with cluster(1, consensus=RARE_HEARTBEATS) as made:
        yield made


@pytest.mark.parametrize(("first", "rest", "expected"), [(12, 4, []), (4, 14, [12])])
def test_a_window_that_an_outage_cuts_waits_for_the_backlog(made, first, rest, expected) -> None:
    site = Site(made, WARM)
    site.run_to(120)
    site.send([*regular(-1_200, 0, 4.0), *regular(0, 120, float(first))])
    site.run_to(900)
    index = site.state.position.index
    site.run_to(2_400)
    assert (site.fired(), site.state.position.index) == ([], index)
    site.send(regular(120, WIDTH_S, float(rest)))
    site.run_to(2_520)
    assert site.fired() == expected


def test_a_later_reading_completes_a_window_at_once(made) -> None:
    site = Site(made, WARM)
    site.send([*regular(-1_800, -1_200, 4.0), *regular(-1_200, -1_100, 12.0)])
    site.run_to(130)
    assert site.fired() == []
    site.send([(130, 4.0)])
    site.run_to(170)
    assert site.fired() == [12]


@pytest.mark.parametrize(("value", "expected"), [(12.0, [12]), (4.0, [])])
def test_a_maximum_that_is_too_high_does_not_wait(made, value, expected) -> None:
    site = Site(made, replace(WARM, metric="m@10m.max"))
    site.send([*regular(-1_800, -1_200, 4.0), *regular(-1_200, -1_100, value)])
    site.run_to(120)
    assert site.fired() == expected


def test_an_alarm_that_is_set_later_waits_for_the_backlog_too(made) -> None:
    site = Site(made, replace(WARM, name="other", limit=99.0))
    site.send([*regular(-1_800, -1_200, 9.0), *regular(-1_200, -1_100, 12.0)])
    site.run_to(120)
    site.submit(set_alarm(WARM))
    site.run_to(130)
    assert site.fired() == [9]


def test_many_messages_of_a_short_excess_do_not_outweigh_the_rest(made) -> None:
    site = Site(made, WARM)
    site.send(CHANGES)
    site.run_to(400)
    site.send([*((300 + second, 14.0 + second % 2) for second in range(60)), (360, 4.0)])
    site.run_to(WIDTH_S + 120)
    assert site.fired() == []
    assert site.state.alarms.value_of(site.instance(), 0) == pytest.approx(5.05)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_change_that_stays_fires_with_the_window_after_it(made, restarts: bool) -> None:
    site = Site(made, WARM)
    site.send(CHANGES)
    site.run_to(540)
    site.send([(540, 12.0)])
    site.run_to(2 * WIDTH_S - 100)
    assert site.fired() == []
    if restarts:
        made.restart(1)
    site.run_to(2 * WIDTH_S + 120)
    assert site.fired() == [12]


def test_the_last_sample_of_a_burst_does_not_hold_through_the_pause(made) -> None:
    site = Site(made, WARM)
    starts = [(site.zero_s + second) * SECOND_NS for second in range(-1_800, 0, 120)]
    times = [start + number * SECOND_NS // 100 for start in starts for number in range(100)]
    site.submit(write(times, ([4.0] * 99 + [14.0]) * len(starts), "s", "m"))
    site.run_to(120)
    assert (site.fired(), site.state.alarms.value_of(site.instance(), 0)) == ([], pytest.approx(4.1))


def test_late_changes_count_although_their_window_was_evaluated(made) -> None:
    site = Site(made, WARM)
    site.send(CHANGES)
    site.run_to(1_500)
    site.send([(-90, 50.0), (0, 4.0)])
    site.run_to(1_620)
    assert site.fired() == [pytest.approx(10.983333)]
    site.run_to(2_400)
    site.send([(2_400, 4.1)])
    site.run_to(3_200)
    assert len(site.fired()) == 1


@pytest.mark.parametrize("windows_max", [4_000, 2])
def test_the_first_backlog_of_a_new_sensor_counts(made, monkeypatch, windows_max: int) -> None:
    monkeypatch.setattr(complete_windows, "WINDOWS_MAX", windows_max)
    monkeypatch.setattr(roll_ups, "WINDOWS_PER_ENTRY", windows_max)
    site = Site(made, WARM)
    for sensor in ("s", "s2"):
        site.send(
            [*regular(-6_000, -3_000, 4.0), *regular(-3_000, -2_400, 9.0), *regular(-2_400, 0, 4.0)], sensor
        )
    site.run_to(120)
    events = site.state.alarms.events.by_id.values()
    assert sorted((one.sensor, one.value) for one in events if one.ringing) == [("s", 9), ("s2", 9)]


def test_a_correction_changes_the_window_of_an_alarm(made) -> None:
    site = Site(made, WARM)
    site.send([*regular(-1_200, -600, 4.0), *regular(-600, 0, 85.0)])
    site.run_to(120)
    for correction, value in ((within("s", -40, 60), 4), (strike("s", 0, 1 << 62), None)):
        assert site.instance().is_bad
        site.submit(add_correction(correction))
        made.run_for(1_000)
        assert (site.instance().is_bad, site.state.alarms.value_of(site.instance(), 0)) == (False, value)
        site.submit(delete_correction(max(site.state.corrections.by_id)))
        made.run_for(1_000)


def test_alarms_of_the_last_release_go_on_when_the_level_rises() -> None:
    with cluster(1, levels={1: features.OLDEST}, consensus=RARE_HEARTBEATS) as made:
        site = Site(made, WARM, replace(WARM, name="long", for_ns=3 * WIDTH_S * SECOND_NS))
        site.send(regular(-2_400, -1_800, 4.0))
        site.run_to(120)
        site.send(regular(-1_800, -600, 9.0))
        site.run_to(240)
        assert (site.state.feature_level, site.fired()) == (features.OLDEST, [9])
        made.restart(1)
        site.run_to(360)
        assert (site.state.feature_level, site.fired()) == (features.LEVEL, [9])
        assert site.state.alarms.state_counts(0) == {"ringing": 1, "running": 1}
        site.send([*regular(-600, 0, 10.0), *regular(0, 360, 4.0)])
        site.run_to(600)
        site.send(regular(360, 600, 4.0))
        site.run_to(840)
        assert site.fired() == [9, 10]
        assert not site.instance().is_firing


@pytest.mark.parametrize(("rest", "fired_by"), [(4.0, None), (12.0, 6_000), (None, 6_700)])
def test_a_delay_waits_for_the_next_upload_of_a_logger(
    made, rest: float | None, fired_by: int | None
) -> None:
    site = Site(made, replace(WARM, metric="m", for_ns=300 * SECOND_NS))
    for second in range(0, 4_801, 1_200):
        site.run_to(second)
        last = 12.0 if second == 4_800 else 4.0
        site.send([*regular(second - 1_200, second - 120, 4.0), *regular(second - 120, second, last)])
    site.run_to(6_000)
    assert site.fired() == []
    if rest:
        site.send(regular(4_800, 6_000, rest))
    site.run_to(fired_by or 9_000)
    assert site.fired() == ([12] if fired_by else [])


SEEDED_RULES = (
    WARM,
    replace(WARM, name="peak", metric="m@10m.max", limit=11.0, until=11.0),
    Rule("cold", "s*", "m@10m.mean", Condition.BELOW, 3.9, 3.9),
    Rule("few", "s*", "m@10m.max", Condition.BELOW, 3.9, 3.9),
    replace(WARM, name="now", metric="m"),
    replace(WARM, name="lasting", metric="m", for_ns=300 * SECOND_NS),
)
SEEDED_END_S = 6 * WIDTH_S


def sensor_readings(rng: random.Random) -> Readings:
    """Return readings at one interval, with one excursion."""
    interval_s = rng.choice((10, 30, 60, 100))
    begin = rng.randrange(WIDTH_S, 4 * WIDTH_S)
    excursion = range(begin, begin + rng.choice((100, 250, 300, 350, 700)))
    value = rng.choice((1.0, 10.0, 14.0))
    seconds = range(rng.randrange(interval_s), SEEDED_END_S, interval_s)
    return [(second, value if second in excursion else 4.0) for second in seconds]


def writes_of(readings: Readings, rng: random.Random) -> Iterator[tuple[int, Readings]]:
    """Yield the readings in pieces, each with the second in which it is sent."""
    begin, sent = 0, 0
    sizes = rng.choice(((1, 2, 5), (3, 20), (40, 400)))
    while begin < len(readings):
        some = readings[begin : begin + (rng.choice(sizes) if begin else max(5, sizes[0]))]
        begin += len(some)
        sent = max(sent + rng.choice((0, 1, 12)), some[-1][0] + rng.choice((0, 0, 0, 3, 40, 1_500)))
        yield sent, some


@pytest.mark.parametrize("seed", seeds(2, 30))
def test_the_same_alarms_fire_however_regular_readings_are_cut_and_delayed(made, seed: int) -> None:
    rng = random.Random(seed)
    site = Site(made, *SEEDED_RULES)
    writes = []
    stalled = set()
    for number in range(8):
        readings = sensor_readings(rng)
        writes.append((SEEDED_END_S, f"s{number}-0", readings))
        for cut in (1, 2):
            own = list(writes_of(readings, rng))
            writes += [(sent, f"s{number}-{cut}", some) for sent, some in own]
            bad_since = None
            for sent, some in own:
                if bad_since is not None and sent - bad_since >= 299:
                    stalled.add(f"s{number}-{cut}")
                for _, value in some:
                    bad_since = None if value <= 8 else sent if bad_since is None else bad_since
    for sent, sensor, some in sorted(writes, key=lambda one: one[0]):
        site.run_to(sent)
        site.send(some, sensor)
    made.run_for(200_000)

    def causes(sensor: str) -> dict[str, int]:
        events = reversed(site.state.alarms.events.by_id.values())
        return {one.rule.name: one.changed_time for one in events if one.ringing and one.sensor == sensor}

    for number in range(8):
        for sensor in (f"s{number}-1", f"s{number}-2"):
            expected, found = causes(f"s{number}-0"), causes(sensor)
            if sensor in stalled and "lasting" in found:
                # A sensor whose last word is a bad value may have died, so only a habit of uploads is waited for.
                expected["lasting"] = expected["now"]
            assert found == expected, sensor
    assert len({one.rule.name for one in site.state.alarms.events.by_id.values()}) >= 3
