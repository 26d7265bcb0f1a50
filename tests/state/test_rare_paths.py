"""Operations that a node seldom proposes: repeated ones, those of a second leader, and those beside a limit."""

from dataclasses import replace

import pytest

from appliance import errors, features
from appliance.state import StateOptions
from appliance.state.alarms.forecast import AlarmChange
from appliance.state.alarms.node_problems import report_node
from appliance.state.alarms.operations import set_alarm, set_alarm_target
from appliance.state.alarms.quiet_hours import QuietHours
from appliance.state.alarms.rules import Condition, Rule, Target
from appliance.state.corrections import add_correction
from appliance.state.effects import effects
from appliance.state.log_times import LogTimes
from appliance.state.operations import delete_key, delete_series
from appliance.state.results import EntryOutcome
from appliance.state.retention.policies import drop_readings, mark_roll_ups
from raftberry.internal.v1.command_pb2 import Command, Operation
from tests.state.alarms.home import FREEZER, MINUTE, SECOND, Home
from tests.state.corrections.changes import convert, strike
from tests.state.fakes import NOW, Cluster, columns, write
from tests.state.test_bounds import DAY, SERIES, change, invite, link, listed, policy, put, zone

METER = Rule("meter", "s", "m", Condition.COUNTS_ABOVE, 5.0, 5.0, within_ns=60 * MINUTE)
HIGH = Rule("high", "s", "m", Condition.ABOVE, 5.0, 5.0)


def logins(time_ns=0, **change):
    return Operation(change_logins={"time_unix_nano": time_ns, **change})


@pytest.mark.parametrize(
    ("is_link", "operation", "is_changed"),
    [
        (False, logins(DAY, use="i"), True),
        (False, logins(DAY - 1, use="i"), False),
        (True, logins(DAY, use="i"), False),
        (False, logins(set_page_key={"id": "i", "page_key_hash": b"k"}), True),
        (True, logins(set_page_key={"id": "i", "page_key_hash": b"k"}), False),
    ],
)
def test_only_a_login_notes_a_use_a_day_and_its_first_page_key(is_link, operation, is_changed):
    node = Cluster()
    node.commit(link(), *[logins(redeem={"link_hash": bytes(32), "cookie_hash": b"c" * 32})] * (not is_link))
    before = node.state.access.records()
    node.commit(operation)
    after = node.state.access.records()
    assert (after != before) is is_changed
    if is_changed and operation.change_logins.HasField("set_page_key"):
        node.commit(logins(set_page_key={"id": "i", "page_key_hash": b"other"}))
        assert node.state.access.records() == after


def test_an_invite_is_not_made_twice():
    node = Cluster()
    node.commit(invite())
    assert isinstance(node.refusal(invite(uses=2)), errors.ConditionFailed)


def test_keys_that_are_put_again_and_again_expire_in_the_order_of_their_last_ttl():
    node = Cluster()
    node.commit(*(put(key=f"k{number % 3}", ttl_seconds=200 - number) for number in range(150)))
    node.commit(delete_key("k1"))
    assert node.state.next_expiry_elapsed_ns() == 51 * SECOND
    node.commit(elapsed_ns=53 * SECOND)
    assert (node.state.due_expirations(), node.state.next_expiry_elapsed_ns()) == (
        [("k2", 150), ("k0", 148)],
        0,
    )


def test_a_producer_that_is_unknown_may_be_forgotten_once_the_table_is_full():
    node = Cluster(StateOptions(producers_max=1))
    assert node.state.remembers_producer("q")
    node.commit(write([1], [1.0], producer_id="p", sequence=1))
    assert [node.state.remembers_producer(name) for name in "pq"] == [True, False]


def test_a_change_of_a_device_loses_its_deleted_series_and_goes_with_the_last():
    node = Cluster()
    node.commit(write([1], [1.0], "s", "m0"), write([1], [1.0], "s", "m1"), change(series=listed(2)))
    node.commit(delete_series("s", "m0"))
    left = node.state.descriptions.changes.get(1)
    assert ([one.metric for one in left.series], left.revision) == (["m1"], 2)
    node.commit(delete_series("s", "m1"))
    with pytest.raises(errors.NotFound):
        node.state.descriptions.changes.get(1)


def test_a_problem_of_a_node_is_told_once_and_only_to_targets_that_want_it():
    home = Home()
    home.commit(set_alarm_target(Target("deaf", "json", "u", wants_node_problems=False)))
    for is_ringing in (False, True, True, False):
        home.commit(report_node(("pi", "down"), "text", is_ringing=is_ringing, taker=1))
        home.reopen()
        assert bool(home.state.alarms.told_names("phone")) is is_ringing
    events = home.state.alarms.events.by_id.values()
    assert [(one.ringing, *(notice.target for notice in one.notices)) for one in events] == [
        (True, "phone"),
        (False, "phone"),
    ]


def test_an_instance_of_an_alarm_without_its_rule_is_damage():
    home = Home(FREEZER)
    home.read(1.0)
    home.checkpoint()
    home.store.tables = {
        key: value for key, value in home.store.tables.items() if not key[1].endswith(b"freezer")
    }
    with pytest.raises(errors.CorruptData, match="there is no alarm freezer"):
        home.restored()


@pytest.mark.parametrize("rule", [HIGH, METER])
def test_an_alarm_recovers_when_its_only_readings_are_struck(rule):
    home = Home(rule)
    home.commit(write([NOW - 1, NOW], [1.0, 9.0]))
    (instance,) = home.state.alarms.instances.values()
    assert instance.is_bad
    home.commit(add_correction(strike("s", NOW - 1, NOW + 1)))
    assert instance.is_recovering


def test_a_text_changes_no_alarm_on_numbers_and_a_corrected_number_may():
    home = Home(HIGH)
    home.commit(write([NOW], [1.0]))
    home.commit(add_correction(convert("s", 2)))
    changes = [
        home.state.alarms.forecast.change_by_rows([(("s", "m"), NOW, value)]) for value in (b"on", 1.0)
    ]
    assert changes == [AlarmChange.NO, AlarmChange.YES]


def test_the_warning_about_a_pattern_repeats_every_option():
    home = Home()
    rule = replace(METER, metric="*", repeat_ns=2 * MINUTE, quiet=QuietHours(1_325, 61, "z"))
    home.commit(zone(), set_alarm(rule), write([NOW], [1.0], "s/t"))
    home.state.alarms.search_some()
    options = "--counts-above 5 --within 1h --repeat 2m --quiet 22:05-01:01 --timezone z"
    assert home.state.alarms.pattern_warnings()["meter"].endswith(options)


@pytest.mark.parametrize(
    ("ahead_ns", "abandoned"), [(MINUTE, range(0)), (MINUTE + 1, range(1, 2 * MINUTE + 2))]
)
def test_the_times_after_the_newest_entry_are_abandoned_if_one_was_over_a_minute_later(ahead_ns, abandoned):
    times = LogTimes()
    earliest_ns = 1_735_689_600 * SECOND
    for time_ns in (earliest_ns + ahead_ns, earliest_ns, earliest_ns - 1):
        times.note_entry(time_ns)
    assert times.abandoned() == range(earliest_ns + abandoned.start, earliest_ns + abandoned.stop)


def test_a_checkpoint_is_released_only_when_all_its_cut_series_are(monkeypatch):
    monkeypatch.setattr("appliance.tsdb.compaction.flush.CUTS_PER_TURN", 1)
    node = Cluster()
    node.commit(*(write([1, 2], [1.0, 2.0], sensor) for sensor in "abc"))
    node.checkpoint()
    node.commit(drop_readings([(sensor, "m", 2) for sensor in "abc"]))
    work = node.state.capture_checkpoint()
    for batch in work.batches(node.store.snapshot):
        node.store.commit(batch)
    assert [node.state.release_some(work) for _ in "abc"] == [False, False, True]


def test_watchers_see_roll_ups_and_nothing_of_an_empty_entry_and_an_unknown_ref_is_damage():
    rolled = Operation(roll_up={"columns": [columns([1], [1.0], "s", "m@1h.min")]})
    outcome = EntryOutcome(2)
    assert [one.metric for one in effects(Command(operations=[rolled]), outcome, list).columns()] == [
        "m@1h.min"
    ]
    assert not list(effects(b"", outcome, list).columns())
    with pytest.raises(errors.CorruptData, match="log entry 2"):
        effects(Command(operations=[{"write_one": {"series": 2}}]), outcome, lambda _: [None])


@pytest.mark.parametrize("level", [13, features.LEVEL])
def test_a_series_that_a_late_reading_brings_back_knows_up_to_when_it_was_dropped(level):
    node = Cluster(level=level)
    node.commit(policy(roll_ups=[{"width_nano": MINUTE}]), write([1], [1.0]))
    rolled = {
        "width_nano": MINUTE,
        "rolled_to_unix_nano": MINUTE,
        "columns": [columns([0], [1.0], "s", "m@1m.count")],
    }
    mark_index = node.commit(mark_roll_ups([("s", "m")])).index
    node.commit(Operation(roll_up=SERIES | rolled | {"mark_index": mark_index}))
    node.checkpoint()
    node.commit(drop_readings([("s", "m", 5 * MINUTE)]))
    node.reopen()
    node.commit(write([2], [1.0]), mark_roll_ups([("s", "m")]))
    assert node.state.find_series("s", "m").dropped_before == 5 * MINUTE


def test_a_round_of_roll_ups_that_writes_no_window_is_stored_too():
    node = Cluster()
    node.commit(policy(roll_ups=[{"width_nano": MINUTE}]), write([1], [1.0]))
    rolled = {"width_nano": MINUTE, "mark_index": node.commit(mark_roll_ups([("s", "m")])).index}
    node.checkpoint()
    node.commit(Operation(roll_up=SERIES | rolled | {"rolled_to_unix_nano": MINUTE}))
    node.reopen()
    assert node.state.retention.droppable_before(node.the_series()) > MINUTE
