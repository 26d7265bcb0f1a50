"""What the forwarder sends, when, and what it stores for that. The cluster, the receiver and the clock are models."""

from __future__ import annotations

import pytest

from appliance.times.nanoseconds import TIME_MAX
from appliance.tools.forward import forwarding
from tests.tools.forward.model import BEGIN_NS, SECOND, World, message

pytestmark = pytest.mark.slow

PUMP, DOOR = ("pump", "bar", False), ("door", "state", False)
DAY = 86_400 * SECOND
PLANT = [(f"unit{number}", f"m{metric}", False) for number in range(300) for metric in range(10)]


def history(world, key, count, *, age_ns=10 * DAY, step_ns=SECOND):
    first = BEGIN_NS - age_ns
    world.cluster.write({key: dict.fromkeys(range(first, first + count * step_ns, step_ns), 1.0)})


def write_for(world, seconds, keys=(PUMP,), *, every_s=1):
    for _ in range(seconds // every_s):
        world.cluster.write({key: {world.time_ns(): 1.0} for key in keys})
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


def test_an_outage_beyond_the_log_repeats_nothing_between_an_import_and_the_present():
    world = World()
    history(world, PUMP, 1_000, step_ns=600 * SECOND)
    world.start(memory_bytes=2_000)
    world.run(5)
    world.receiver.is_down = True
    history(world, PUMP, 500, age_ns=20 * DAY)
    write_for(world, 300, every_s=10)
    world.cluster.trimmed = len(world.cluster.log)
    status = world.forwarding.status
    assert (status.waiting_count, status.is_failing, status.cause) == (530, True, "no_connection")
    assert status.waiting_since_unix_nano == pytest.approx(BEGIN_NS + 5 * SECOND, abs=SECOND)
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
def test_an_old_value_of_the_log_does_not_overtake_its_correction_in_the_backlog(count):
    world = World()
    history(world, PUMP, count)
    world.receiver.is_down = True
    world.start()
    world.run(5)
    world.kill()
    spike = min(world.cluster.series[PUMP])
    world.cluster.write({PUMP: {spike: 9999.0, world.time_ns(): 1.0}})
    world.cluster.write({PUMP: {spike: 2.5}})
    world.receiver.is_down = False
    for _ in range(20):
        world.cluster.log.insert(-2, [message(DOOR, {1: 1.0})])
    world.start()
    world.run(60)
    assert world.receiver.series()[PUMP] == world.cluster.series[PUMP]


def test_a_reading_with_an_unset_clock_holds_the_retention_of_only_its_series():
    world = started()
    world.receiver.is_down = True
    world.cluster.write({DOOR: {1: 1.0}})
    world.run(5)
    held = world.forwarding.undelivered()
    assert (held.common_ns, held.series_ns) == (TIME_MAX, {DOOR[:2]: 1})


def test_a_successor_knows_how_many_readings_wait_since_when():
    world = started()
    world.receiver.is_down = True
    write_for(world, 600)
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
    world.cluster.drop(PUMP, sorted(world.cluster.series[PUMP])[9 + dropped] + 1)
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
    world.cluster.write({minutes: dict.fromkeys(range(began - 5 * minute, began + 5 * minute, minute), 1.0)})
    world.cluster.drop(PUMP, began + 150 * SECOND)
    world.receiver.is_down = False
    world.run(300)
    assert list(world.receiver.series()[minutes]) == [began, began + minute, began + 2 * minute]


def test_a_refused_series_is_tried_ever_more_rarely_and_loses_nothing():
    world = started()
    world.receiver.refuses = lambda line: line.startswith("state")
    write_for(world, 600, [PUMP, DOOR], every_s=20)
    assert world.receiver.series() == {PUMP: world.cluster.series[PUMP]}
    status = world.forwarding.status
    assert (status.refused_series, status.waiting_count, status.refused_count) == (("door/state",), 30, 0)
    before = world.receiver.request_count
    world.run(600)
    assert world.receiver.request_count - before <= 10
    world.receiver.refuses = lambda line: False
    world.run(1_100)
    assert (world.has_arrived(), world.forwarding.status.refused_series) == (True, ())


def test_a_long_run_of_bad_lines_is_passed_also_on_a_link_that_is_cut():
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
    world.cluster.write(
        {(f"unit{number // 2}", f"m{number % 2}", False): {1: 1.0} for number in range(2_400)}
    )
    world.start()
    world.run(5)
    assert world.has_arrived()
    assert world.cluster.query_count < 30


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize("every_s", [1, 60])
def test_the_position_adds_few_commits_and_none_to_an_idle_cluster(is_down, every_s, monkeypatch):
    monkeypatch.setattr(forwarding, "STEP_S", min(every_s, 10))
    world = started(syncs_first=False)
    keys = [(f"unit{number}", "volt", False) for number in range(3)]
    world.receiver.is_down = is_down
    before = world.cluster.commit_count
    write_for(world, 600 * every_s, keys, every_s=every_s)
    written = len(world.cluster.log) - world.cluster.commit_count
    assert 0 < world.cluster.commit_count - before <= written / 10
    monkeypatch.setattr(forwarding, "STEP_S", 60)
    world.run(8_000)
    before = world.cluster.commit_count
    world.run(8_000)
    assert world.cluster.commit_count == before


def test_the_stored_backlog_stays_the_same_through_an_outage():
    world = started()
    world.receiver.is_down = True
    write_for(world, 400)
    parts, index = world.cluster.list("forward/big/parts/"), world.stored().position.after_index
    write_for(world, 400)
    assert world.cluster.list("forward/big/parts/") == parts
    assert world.stored().position.after_index > index + 200


def test_forwarding_goes_on_while_a_full_store_refuses_the_position():
    world = World()
    world.cluster.is_full = True
    history(world, PUMP, 10)
    world.start()
    write_for(world, 100)
    world.run(10)
    assert (world.has_arrived(), world.stored()) == (True, None)
    assert sum("position cannot be stored" in text for text in world.said) == 1
    world.cluster.is_full = False
    world.run(70)
    assert world.stored().position.after_index > 100
    assert world.cluster.get("forward/big/destination")


@pytest.mark.parametrize("dropped", [0, 20, 200])
def test_a_successor_reports_a_loss_although_the_open_span_has_grown_since_it_was_counted(dropped):
    world = started()
    world.receiver.is_down = True
    write_for(world, 600)
    world.kill()
    world.cluster.drop(PUMP, sorted(world.cluster.series[PUMP])[10 + dropped])
    world.receiver.is_down = False
    world.start()
    world.run(30)
    assert min(dropped, 20) <= world.forwarding.status.lost_count <= dropped
    assert world.cluster.series[PUMP].keys() <= world.receiver.series()[PUMP].keys()


def test_an_import_that_overtakes_the_forwarder_neither_repeats_nor_holds_other_series():
    world = World()
    history(world, PUMP, 1_000, age_ns=2_000 * SECOND)
    world.start()
    world.run(30)
    world.receiver.is_down = True
    write_for(world, 1)
    history(world, DOOR, 500)
    world.cluster.trimmed = len(world.cluster.log)
    world.run(5)
    assert any("does not reach back" in text for text in world.said)
    assert world.forwarding.undelivered().series_ns[PUMP[:2]] > BEGIN_NS - 1_001 * SECOND
    world.receiver.is_down = False
    world.run(70)
    assert (world.has_arrived(), world.receiver.repeated_count()) == (True, 0)


def resume_after_a_gap(world):
    """Check that all readings of the store arrive, and return the number of doubtful series."""
    world.cluster.trimmed = len(world.cluster.log)
    world.start()
    world.run(30)
    arrived = world.receiver.series()
    for key, values in world.cluster.series.items():
        assert values.items() <= arrived[key].items()
    world.start()
    return world.forwarding.status.doubtful_series_count


@pytest.mark.parametrize("age_ns", [0, 20 * DAY], ids=["newer", "late"])
def test_many_series_share_the_queries_that_bridge_a_gap(age_ns):
    world = World()
    for number, key in enumerate(PLANT):
        history(world, key, 5, age_ns=DAY + number * SECOND, step_ns=60 * SECOND)
    world.start()
    world.run(30)
    world.kill()
    for key in PLANT:
        history(world, key, 3, age_ns=age_ns)
    world.cluster.query_count = 0
    assert resume_after_a_gap(world) == 0
    assert world.cluster.query_count < len(PLANT) / 30
    assert world.receiver.repeated_count() == (5 * len(PLANT) if age_ns else 0)


@pytest.mark.parametrize("is_late", [True, False], ids=["late", "newer"])
def test_a_write_while_a_gap_is_bridged_hides_no_late_reading_of_the_gap(monkeypatch, is_late):
    world = started()
    world.kill()
    history(world, PUMP, 1, age_ns=10 * SECOND)
    if is_late:
        history(world, PUMP, 1, age_ns=10 * DAY - SECOND // 2)
    read = world.cluster.read

    def write_and_read(*arguments, **options):
        monkeypatch.undo()
        history(world, PUMP, 1, age_ns=20 * SECOND if is_late else 0)
        return read(*arguments, **options)

    monkeypatch.setattr(world.cluster, "read", write_and_read)
    assert resume_after_a_gap(world) == 0
    assert is_late or world.receiver.repeated_count() == 0


def test_what_a_policy_has_dropped_long_ago_causes_no_queries_after_a_gap():
    world = World()
    for key in PLANT:
        history(world, key, 5, age_ns=DAY, step_ns=60 * SECOND)
        world.cluster.written[key] += 1_000_000
    world.start()
    world.run(300)
    world.kill()
    for key in PLANT:
        history(world, key, 3, age_ns=0)
    world.cluster.query_count = 0
    assert resume_after_a_gap(world) == 0
    assert world.cluster.query_count < len(PLANT) / 30


@pytest.mark.parametrize("dropped", [1, 5], ids=["a part of the span", "all of it"])
def test_a_successor_counts_what_was_dropped_in_an_outage_with_shared_queries(dropped):
    world = World()
    world.start()
    world.receiver.is_down = True
    for key in PLANT:
        history(world, key, 5, age_ns=10 * SECOND)
    world.run(300)
    assert all(spans[-1].last == TIME_MAX for _, spans in world.stored().position.backlog.items())
    world.kill()
    for key in PLANT:
        history(world, key, 1, age_ns=0)
        world.cluster.drop(key, BEGIN_NS - (10 - dropped) * SECOND)
    world.cluster.query_count = 0
    world.start()
    assert world.cluster.query_count < len(PLANT) / 30
    world.receiver.is_down = False
    world.run(60)
    assert (world.has_arrived(), world.forwarding.status.lost_count) == (True, dropped * len(PLANT))


@pytest.mark.parametrize("count", [9, 10, 11])
@pytest.mark.parametrize("has_newer", [False, True])
def test_an_import_is_sent_although_a_policy_has_emptied_its_series_in_a_gap(count, has_newer):
    world = started()
    world.kill()
    world.cluster.drop(PUMP, BEGIN_NS)
    history(world, PUMP, count, age_ns=20 * DAY)
    if has_newer:
        history(world, PUMP, 1, age_ns=0)
    resume_after_a_gap(world)


@pytest.mark.parametrize("key", [PUMP, DOOR], ids=["known", "new"])
@pytest.mark.parametrize(("kept_days", "doubtful_count"), [(30, 0), (15, 1)])
def test_an_import_that_a_policy_has_cut_in_a_gap_is_reported(key, kept_days, doubtful_count):
    world = started()
    world.kill()
    history(world, key, 10, age_ns=20 * DAY + 60 * SECOND, step_ns=DAY)
    world.cluster.drop(key, BEGIN_NS - kept_days * DAY)
    assert resume_after_a_gap(world) == doubtful_count


@pytest.mark.parametrize(("kept_days", "doubtful_count"), [(0, 1), (5, 1), (9.5, 0)])
def test_it_is_reported_if_a_policy_has_overtaken_a_forwarding_that_did_not_run(kept_days, doubtful_count):
    world = started()
    world.kill()
    history(world, PUMP, 9, age_ns=9 * DAY, step_ns=DAY)
    world.cluster.drop(PUMP, BEGIN_NS - int(kept_days * DAY))
    assert resume_after_a_gap(world) == doubtful_count


def test_readings_that_were_dropped_before_the_first_run_neither_wait_nor_count_as_lost():
    world = World()
    history(world, PUMP, 500)
    world.cluster.drop(PUMP, sorted(world.cluster.series[PUMP])[400])
    world.receiver.is_down = True
    world.start()
    write_for(world, 300, [DOOR])
    world.start()
    assert world.forwarding.status.waiting_count <= 100 + 300
    world.cluster.drop(PUMP, sorted(world.cluster.series[PUMP])[10])
    world.receiver.is_down = False
    world.run(100)
    assert world.forwarding.status.lost_count == 10


def test_retention_waits_until_the_stored_position_knows_that_readings_were_sent():
    world = World()
    world.receiver.lines_per_s = 1_000
    history(world, PUMP, 50_000)
    world.start()
    world.run(25)
    world.cluster.drop(PUMP, world.forwarding.undelivered().series_ns[PUMP[:2]])
    assert len(world.cluster.series[PUMP]) < 50_000
    world.start()
    world.run(60)
    assert (len(world.receiver.series()[PUMP]), world.forwarding.status.lost_count) == (50_000, 0)
    assert not world.forwarding.undelivered().series_ns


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
