"""What the forwarder sends, when, and what it stores for that. The receiver and the clock are models."""

from __future__ import annotations

from random import Random

import pytest

from appliance.errors import ConditionFailed
from appliance.forward import forwarding
from appliance.forward.marks import EXTRA_SPANS_MAX, USUAL_SPANS, Marks, Span
from appliance.state.operations import delete_series
from appliance.times.nanoseconds import TIME_MAX
from tests.forward.model import BEGIN_NS, SECOND, World
from tests.state.fakes import seeds

pytestmark = pytest.mark.slow

PUMP, DOOR = ("pump", "bar", False), ("door", "state", False)
DAY = 86_400 * SECOND
PLANT = [(f"unit{number}", f"m{metric}", False) for number in range(300) for metric in range(10)]


def history(world, key, count, *, age_ns=10 * DAY, step_ns=SECOND):
    first = BEGIN_NS - age_ns
    world.write({key: dict.fromkeys(range(first, first + count * step_ns, step_ns), 1.0)})


def write_for(world, seconds, keys=(PUMP,), *, every_s=1):
    for _ in range(seconds // every_s):
        world.write({key: {world.time_ns(): 1.0} for key in keys})
        world.run(every_s)


def started(**options):
    world = World(**options)
    history(world, PUMP, 10)
    world.start()
    world.run(30)
    return world


@pytest.mark.parametrize(("syncs_first", "cut_every_s"), [(True, 5), (False, 30)])
def test_a_history_arrives_over_a_slow_link_that_is_cut_again_and_again(syncs_first, cut_every_s):
    world = World(syncs_first=syncs_first)
    world.receiver.lines_per_s, world.receiver.cut_every_s = 200, cut_every_s
    history(world, PUMP, 20_000)
    world.start()
    world.run(400)
    assert world.has_arrived()
    assert world.receiver.repeated_count() <= (0 if syncs_first else 30_000)


def test_new_readings_go_before_a_history_and_a_restart_goes_on_within_it():
    world = World()
    world.receiver.lines_per_s = 1_000
    history(world, PUMP, 50_000)
    world.start()
    world.run(12)
    write_for(world, 10, [DOOR], every_s=10)
    assert world.receiver.series()[DOOR]
    assert 0 < world.forwarding.status.waiting_count < 50_000
    world.start()
    world.run(60)
    assert world.has_arrived()
    assert world.receiver.repeated_count() <= 20_000


@pytest.mark.parametrize("syncs_first", [True, False])
def test_a_steady_flow_takes_one_request_for_each_interval_and_no_reading_waits_ten_seconds(syncs_first):
    world = started(syncs_first=syncs_first)
    before, began_s = world.receiver.request_count, world.now_s
    write_for(world, 160)
    assert world.receiver.request_count - before <= (world.now_s - began_s) / forwarding.INTERVAL_S + 1
    delays_s = [at_s - (int(line.split()[2]) - BEGIN_NS) / SECOND for at_s, line in world.receiver.taken[10:]]
    assert 7 <= max(delays_s) < 10


def test_a_receiver_that_dies_while_nothing_is_sent_gets_the_last_readings_again():
    world = started(syncs_first=False)
    write_for(world, 1)
    world.receiver.crash()
    assert not world.has_arrived()
    world.run(20)
    assert world.has_arrived()


def test_an_outage_repeats_nothing_between_an_import_and_the_present():
    world = World()
    history(world, PUMP, 1_000, step_ns=600 * SECOND)
    world.start()
    world.run(5)
    world.receiver.is_down = True
    history(world, PUMP, 500, age_ns=20 * DAY)
    write_for(world, 300, every_s=10)
    status = world.forwarding.status
    assert (status.waiting_count, status.is_failing, status.cause) == (530, True, "no_connection")
    assert status.waiting_since_unix_nano == pytest.approx(BEGIN_NS + 5 * SECOND, abs=2 * SECOND)
    world.receiver.is_down = False
    world.run(70)
    assert (world.has_arrived(), world.receiver.repeated_count()) == (True, 0)
    assert (world.forwarding.status.waiting_since_unix_nano, world.forwarding.status.is_failing) == (0, False)


@pytest.mark.parametrize("every_s", [1, 100])
def test_a_series_arrives_in_the_order_of_time_after_an_outage(every_s):
    world = started()
    world.receiver.is_down = True
    write_for(world, 400, every_s=every_s)
    world.receiver.is_down = False
    write_for(world, 100)
    world.run(10)
    times = [int(line.split()[2]) for _, line in world.receiver.taken]
    assert (world.has_arrived(), times) == (True, sorted(times))


@pytest.mark.parametrize("count", [10, 40_000])
def test_an_old_value_does_not_overtake_its_correction(count):
    world = World()
    history(world, PUMP, count)
    world.receiver.lines_per_s = 1_000
    world.start()
    for value in (9999.0, 2.5):
        world.run(5)
        world.write({PUMP: dict.fromkeys(world.times_of(PUMP)[:: count - 1], value)})
    world.run(120)
    assert world.has_arrived()


def test_a_reading_with_an_unset_clock_holds_the_retention_of_only_its_series():
    world = started()
    world.receiver.is_down = True
    world.write({DOOR: {1: 1.0}})
    world.run(5)
    assert (world.first_marked(DOOR), world.first_marked(PUMP)) == (1, TIME_MAX)


def test_a_successor_knows_how_many_readings_wait_since_when():
    world = started()
    world.receiver.is_down = True
    write_for(world, 600)
    world.run(2)
    before = world.forwarding.status
    world.start()
    world.run(5)
    after = world.forwarding.status
    assert (after.waiting_since_unix_nano, after.last_success_unix_nano) == (
        before.waiting_since_unix_nano,
        before.last_success_unix_nano,
    )
    assert after.waiting_count == before.waiting_count == 600


@pytest.mark.parametrize("dropped", [120, 300])
def test_readings_that_retention_drops_while_they_wait_are_counted(dropped):
    world = started()
    world.receiver.is_down = True
    write_for(world, 300)
    world.run(100)
    world.drop(PUMP, world.times_of(PUMP)[9 + dropped] + 1)
    world.receiver.is_down = False
    world.run(300)
    assert world.forwarding.status.lost_count == dropped
    world.start()
    world.run(5)
    assert (world.forwarding.status.lost_count, world.forwarding.status.waiting_count) == (dropped, 0)
    assert f"dropped or deleted before they were sent: {dropped} readings of pump/bar" in world.said


def test_roll_ups_go_in_place_of_just_the_readings_that_were_dropped_unsent():
    world = started()
    minutes, minute = ("pump", "bar@1m.mean", False), 60 * SECOND
    world.receiver.is_down = True
    began = world.time_ns() // minute * minute
    write_for(world, 300)
    world.write({minutes: dict.fromkeys(range(began - 5 * minute, began + 5 * minute, minute), 1.0)})
    world.drop(PUMP, began + 150 * SECOND)
    world.receiver.is_down = False
    world.run(300)
    assert list(world.receiver.series()[minutes]) == [began, began + minute, began + 2 * minute]


def test_a_refused_series_is_tried_ever_more_rarely_and_loses_nothing():
    world = started()
    world.receiver.refuses = lambda line: line.startswith("state")
    write_for(world, 600, [PUMP, DOOR], every_s=20)
    assert world.receiver.series() == world.calls.stored("pump")
    status = world.forwarding.status
    assert (status.refused_series, status.waiting_count, status.refused_count) == (("door/state",), 30, 0)
    before = world.receiver.request_count
    world.run(600)
    assert world.receiver.request_count - before <= 10
    world.receiver.refuses = lambda line: False
    world.run(1_100)
    assert (world.has_arrived(), world.forwarding.status.refused_series) == (True, ())


def test_a_refused_line_counts_once_though_it_is_sent_again_with_unproven_readings():
    world = started(syncs_first=False)
    world.receiver.refuses = lambda line: "value=-1.0" in line
    world.write({DOOR: {BEGIN_NS + at: value for at, value in enumerate([1.0, -1.0, 3.0])}})
    world.run(3)
    assert world.forwarding.status.refused_count == 1
    world.receiver.crash()
    world.run(60)
    assert any("sending again" in said for said in world.said)
    assert (len(world.receiver.series()[DOOR]), world.forwarding.status.refused_count) == (2, 1)


@pytest.mark.parametrize("seed", seeds(30, 300))
def test_a_long_run_of_bad_lines_is_passed_also_on_a_link_that_is_cut(seed, monkeypatch):
    # The retry delays decide which requests are cut.
    monkeypatch.setattr("appliance.forward.pacing.random", Random(seed))
    world = World()
    world.receiver.cut_every_s = 2
    world.receiver.refuses = lambda line: int(line.split()[2]) < BEGIN_NS - 15 * DAY
    history(world, PUMP, 400, age_ns=20 * DAY)
    history(world, PUMP, 10)
    world.start()
    world.run(300)
    assert (len(world.receiver.series()[PUMP]), world.forwarding.status.refused_count) == (10, 400)


def test_many_short_series_share_their_queries():
    world = World()
    world.write({(f"unit{number // 2}", f"m{number % 2}", False): {1: 1.0} for number in range(2_400)})
    world.start()
    world.run(5)
    assert world.has_arrived()
    assert world.calls.query_count < 30


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize("every_s", [1, 60])
def test_the_position_adds_few_commits_and_none_to_an_idle_cluster(is_down, every_s, monkeypatch):
    monkeypatch.setattr(forwarding, "STEP_S", min(every_s, 10))
    world = started(syncs_first=False)
    keys = [(f"unit{number}", "volt", False) for number in range(3)]
    world.receiver.is_down = is_down
    before = world.calls.commit_count
    write_for(world, 600 * every_s, keys, every_s=every_s)
    written = world.node.state.position.index - world.calls.commit_count
    assert 0 < world.calls.commit_count - before <= written / 10
    monkeypatch.setattr(forwarding, "STEP_S", 60)
    world.run(8_000)
    before = world.calls.commit_count
    world.run(8_000)
    assert world.calls.commit_count == before


def test_confirmations_are_rare_again_after_an_outage():
    world = started()
    world.receiver.is_down = True
    write_for(world, 120, every_s=20)
    world.receiver.is_down = False
    write_for(world, 600, every_s=20)
    before = world.calls.commit_count
    write_for(world, 2_000, every_s=20)
    assert world.calls.commit_count - before <= 2


def test_an_outage_writes_nothing_once_the_sent_readings_are_confirmed():
    world = started()
    world.receiver.is_down = True
    write_for(world, 200)
    before = world.calls.commit_count
    write_for(world, 200)
    assert world.calls.commit_count == before


def test_the_confirmation_of_a_steady_flow_names_no_series():
    world = started(syncs_first=False)
    write_for(world, 130, PLANT[:30])
    assert world.calls.commit_count >= 4
    assert world.calls.size_bytes < 100


@pytest.mark.parametrize("dropped", [0, 20, 200])
def test_a_successor_reports_what_was_dropped_while_nothing_ran(dropped):
    world = started()
    world.receiver.is_down = True
    write_for(world, 300)
    world.kill()
    world.drop(PUMP, world.times_of(PUMP)[9 + dropped] + 1)
    world.receiver.is_down = False
    world.start()
    world.run(30)
    assert world.forwarding.status.lost_count == dropped
    assert set(world.times_of(PUMP)) <= world.receiver.series()[PUMP].keys()


@pytest.mark.parametrize(("is_down", "lost_count"), [(False, 0), (True, 30)])
def test_a_delete_is_a_loss_only_if_the_readings_were_kept_waiting(is_down, lost_count):
    world = started(syncs_first=False)
    world.receiver.is_down = is_down
    write_for(world, 30)
    world.node.commit(delete_series("pump", "bar"))
    world.run(200)
    assert world.forwarding.status.lost_count == lost_count
    world.start()
    assert world.forwarding.status.lost_count == lost_count


def test_a_drop_of_readings_that_were_sent_and_not_yet_confirmed_is_no_loss():
    world = started()
    write_for(world, 20)
    world.run(10)
    world.drop(PUMP, world.time_ns())
    world.run(10)
    assert (world.position().header.removed_count, world.forwarding.status.lost_count) == (20, 0)


def test_one_late_reading_is_sent_alone():
    world = World()
    history(world, PUMP, 365, age_ns=365 * DAY, step_ns=DAY)
    world.start()
    world.run(5)
    world.kill()
    world.write({PUMP: {BEGIN_NS - 364 * DAY + 1: 2.0, world.time_ns(): 1.0}})
    world.start()
    world.run(5)
    assert (world.has_arrived(), world.receiver.repeated_count()) == (True, 0)


@pytest.mark.parametrize("count", [12, 365])
def test_scattered_corrections_are_sent_alone(count):
    world = World()
    history(world, PUMP, 365 * 24, age_ns=365 * DAY, step_ns=DAY // 24)
    world.start()
    world.run(5)
    world.write({PUMP: {BEGIN_NS - (1 + 365 // count * number) * DAY + 1: 2.0 for number in range(count)}})
    world.run(30)
    assert (world.has_arrived(), world.receiver.repeated_count()) == (True, 0)


def test_slow_sensors_in_an_outage_take_bounded_memory_and_leave_room_for_corrections():
    marks, keys = Marks(), [(f"room{number}", "t", False) for number in range(10_000)]
    for first_step in range(0, 48, 12):
        for key in keys:
            listing = Marks()
            times = range(first_step * DAY // 48, (first_step + 12) * DAY // 48, DAY // 48)
            listing.replace(key, [Span(time, time, 1) for time in times])
            marks.update(listing)
    for month in range(1, 13):
        marks.add(keys[0], Span(-month * 30 * DAY, -month * 30 * DAY, 1))
    assert marks.reading_count == 48 * len(keys) + 12
    assert sum(len(spans) for _, spans in marks.items()) <= USUAL_SPANS * len(keys) + EXTRA_SPANS_MAX
    assert [span.size for span in marks.spans(keys[0]) if span.first < 0] == [1] * 12


def test_readings_of_a_steady_flow_never_wait_since_long():
    world = started()
    for _ in range(300):
        world.write({PUMP: {world.time_ns(): 1.0}})
        world.run(0.4)
    assert world.time_ns() - world.forwarding.status.waiting_since_unix_nano < 10 * SECOND


def test_a_small_backlog_does_not_wait_for_a_large_history():
    world = World()
    world.receiver.lines_per_s = 1_000
    history(world, PUMP, 90_000)
    world.start()
    world.run(12)
    history(world, DOOR, 500)
    world.run(15)
    assert len(world.receiver.series()[DOOR]) == 500


def test_a_restart_of_the_node_repeats_no_history():
    world = started()
    world.write({PUMP: {world.time_ns(): 1.0}})
    world.node.reopen()
    world.run(20)
    assert (world.has_arrived(), world.receiver.repeated_count()) == (True, 0)


def test_a_single_run_on_a_busy_cluster_leaves_no_history_to_the_next(monkeypatch):
    monkeypatch.setattr("appliance.state.forward.table.FOLDED_READINGS", 1)
    monkeypatch.setattr("appliance.state.forward.table.LISTENER_ENTRIES_MAX", 5)
    world = World()
    world.receiver.lines_per_s = 1_000
    history(world, PUMP, 15_000)
    world.start(is_once=True)
    write_for(world, 20, [DOOR])
    assert (world.forwarding, world.first_marked(PUMP)) == (None, TIME_MAX)


def test_a_second_process_ends_the_first():
    world = started()
    first = world.forwarding
    write_for(world, 1)
    world.start()
    world.run(20)
    with pytest.raises(ConditionFailed, match="another `raftberry forward`"):
        first.step()


def test_readings_that_were_dropped_before_the_first_run_neither_wait_nor_count_as_lost():
    world = World()
    history(world, PUMP, 500)
    world.drop(PUMP, world.times_of(PUMP)[400])
    world.receiver.is_down = True
    world.start()
    write_for(world, 300, [DOOR])
    world.start()
    assert world.forwarding.status.waiting_count <= 100 + 300
    world.drop(PUMP, world.times_of(PUMP)[9] + 1)
    world.receiver.is_down = False
    world.run(100)
    assert world.forwarding.status.lost_count == 10


def test_retention_waits_until_the_stored_position_knows_that_readings_were_sent():
    world = World()
    world.receiver.lines_per_s = 1_000
    history(world, PUMP, 50_000)
    world.start()
    world.run(25)
    world.drop(PUMP, world.first_marked(PUMP))
    assert len(world.times_of(PUMP)) < 50_000
    world.start()
    world.run(60)
    assert (len(world.receiver.series()[PUMP]), world.forwarding.status.lost_count) == (50_000, 0)
    assert world.first_marked(PUMP) == TIME_MAX


def test_a_receiver_that_comes_back_and_refuses_is_not_said_to_take_readings():
    world = started()
    world.receiver.is_down = True
    write_for(world, 20)
    world.receiver.is_down, world.receiver.refuses = False, lambda line: "pump" in line
    world.run(120)
    assert "answers again" in "".join(world.said)
    assert "takes readings again" not in "".join(world.said)
    status = world.forwarding.status
    assert (status.cause, status.status_code, status.is_failing) == ("refuses_lines", 400, False)


def test_the_cause_of_a_refusal_outlasts_the_process():
    world = started()
    world.receiver.refuses = lambda line: "=2.0" in line
    world.write({PUMP: {1: 2.0}})
    world.run(2_000)
    world.start()
    assert (world.forwarding.status.cause, world.forwarding.status.refused_count) == ("refuses_lines", 1)
