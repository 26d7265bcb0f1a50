"""The subjects that feature level 20 has added, in the form of those in subjects.py.

Their histories mostly begin at level 19, so they also show what the raise does to the state before it.
"""

from __future__ import annotations

from appliance import features
from appliance.model import ValueType
from appliance.names.roll_ups import END_STATISTICS, roll_up_metric
from appliance.names.twins import device_twin, twin_of, without_device
from appliance.state.alarms.operations import set_alarm
from appliance.state.corrections import add_correction
from raftberry.internal.v1.command_pb2 import Operation
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import MINUTE, SECOND
from tests.state.corrections.changes import convert, strike, within
from tests.state.fakes import NOW, columns
from tests.state.random_operations import span_delete
from tests.state.releases.subjects import DAY, HIGH, HOUR, LOW, NUMBERS, TEN, access, alarm_operations
from tests.state.releases.subjects_19 import CALLERS, forwarding, move_steps, retention_round, written_by
from tests.tsdb.series.sites import sent

EMERGENCY_URL = f"https://p.invalid/1/messages.json?token={'t' * 30}&user={'u' * 30}&priority=2"


def _of_kind(operations, kind):
    """Return the messages of one kind among some operations, each once, so that they can be changed in place."""
    return [getattr(one, kind) for one in {id(one): one for one in operations}.values() if one.HasField(kind)]


def claims(node):
    """Return MQTT's claims and declared keys, and the cluster's name."""
    one, some = node.one, node.some
    sensors = ("a", "b", device_twin("a", "k"))
    claimed = [
        {"sensor": sensor, "metric": one("m", "x"), "device": one("", "k", "kk"), "item": one("", "i")}
        for sensor in some(sensors, 1, 1, 2, 4)
    ]
    keys = {
        "filter": one(*"fghi", "f/#", ""),
        "names": some(["id", "sn"], 0, 1, 2),
        "time": one("", "at", "sn"),
    }
    return [
        *[node.write({(sensor, "m"): (1.0,) for sensor in sensors})] * 3,
        *[Operation(set_feeds={"claims": claimed})] * 8,
        Operation(set_feeds={"claims": [*claimed, {"sensor": "", "metric": "m"}]}),
        Operation(set_feeds={"feeds": [{"sensor": one(*sensors), "metric": "m", "topics": "t"}]}),
        *[Operation(change_settings={"set_topic_keys": keys})] * 5,
        *[Operation(change_settings={"delete_topic_keys": one(*"fghi")})] * 2,
        *[Operation(change_settings={"set_cluster_name": one("", "n", "Mill", "a\nb")})] * 2,
        Operation(delete_series={"sensor": one("a", "a*", "b"), "metric": "*"}),
    ]


def device_twins(node):
    """Return readings of twins, under alarms and policies that name only their originals."""
    one, twins = node.one, [device_twin("a", "k"), device_twin("b", "k")]
    named = {"sensor": one("a", "[ab]")}
    rules = {"high": HIGH | named, "quiet": named | {"condition": "SILENT", "for_nano": MINUTE}}
    rounds = retention_round(node, one(*twins))
    for change in _of_kind(rounds, "set_policy"):
        change.policy.sensor = without_device(change.policy.sensor)
    return [
        *node.some(alarm_operations(node, rules, ["a", *twins]), 20),
        *node.some(rounds, 10),
        *[node.write({(sensor, "m"): (1.0, 9.0) for sensor in ("a", *twins)})] * 10,
    ]


def _round_with_ends(node, sensor, value_type=ValueType.FLOAT):
    """Return the operations of retention. From level 20 on, most windows have their first and last values."""
    rounds = retention_round(node, sensor)
    for rolled in _of_kind(rounds, "roll_up"):
        window = rolled.rolled_to_unix_nano - MINUTE
        has_ends = node.state.feature_level >= features.V0_10 and node.one(True, True, True, False)
        # The first column has the counts.
        del rolled.columns[1:]
        for statistic in ("min", "max", *(END_STATISTICS if has_ends else ())):
            metric = roll_up_metric("m", MINUTE, statistic)
            rolled.columns.append(columns([window], [node.one(1, 9)], sensor, metric, value_type=value_type))
    return rounds


def first_and_last(node):
    """Return computed and forwarded ends of windows, and so many of them that they fill their allowance."""
    one, sensor = node.one, node.one("a", "b")
    metric = roll_up_metric("m", MINUTE, one(*END_STATISTICS))
    imported = [Reading(sensor, metric, NOW - one(1, 2, 90) * MINUTE, 2.0)]
    many = [
        Reading("z", roll_up_metric(f"m{n}", MINUTE, "last"), NOW, 1.0) for n in range(one(150, 170, 190))
    ]
    marks = {"position_id": 1, "is_new": True, "sensors": ["[ab]"], "metrics": ["m"]}
    return [
        *node.some(_round_with_ends(node, sensor), 20),
        *[node.write({(sensor, "m"): (1.0,)})] * 8,
        *[written_by(node, "site:n", imported)] * 3,
        Operation(change_forwarding={"add_marks": marks}),
        Operation(set_alarm={"rule": HIGH | {"name": "high", "sensor": "[ab]", "metric": metric}}),
        Operation(delete_series={"sensor": sensor, "metric": one("m", metric)}),
        write_batch(node.state, many),
        *[Operation(delete_series={"sensor": "z", "metric": "*"})]
        * (200 if node.state.series_count > 100 else 0),
    ]


def corrected_positions(node):
    """Return positions that change between raw and corrected readings, and writes that are far apart."""
    one, sensor = node.one, node.one("a", "b")
    usual = forwarding(node)
    for change in _of_kind(usual, "change_forwarding"):
        if change.HasField("add_marks") and one(True, True, False):
            change.add_marks.is_corrected = one(True, True, False)
        elif change.HasField("set_receiver") and one(True, True, True, False):
            change.set_receiver.receiver.raw = one(True, False)
    start = NOW - one(3, 9, 20) * DAY
    end = start + one(HOUR, 5 * DAY, 30 * DAY)
    correction = one(
        convert(sensor, 2, 1, start, end), within(sensor, 1, 5, start, end), strike(sensor, start, end)
    )
    days = sorted(node.rng.sample(range(1, 30), one(1, 4, 9)), reverse=True)
    return [
        *usual,
        *[each for each in usual if each.change_forwarding.HasField("set_receiver")] * 3,
        *[write_batch(node.state, [Reading(sensor, "m", NOW - day * DAY, 1.0) for day in days])] * 12,
        *[add_correction(correction)] * 5,
        *[Operation(change_corrections={"delete": one(*node.state.corrections.by_id, 9)})] * 4,
        span_delete(node, (sensor, "m"), start, start + 2 * DAY),
    ]


def _notifying(node):
    """Return the fields of a rule that say whom it notifies when."""
    one = node.one
    then = one([], ["loud"], ["loud"], ["mqtt"], ["loud", "json"])
    return {
        "to": one([], [], ["json"], ["mqtt"]),
        "then": then,
        "after_nano": one(MINUTE, MINUTE, MINUTE, 2 * MINUTE, MINUTE - 1) if then else 0,
        "repeat_nano": one(0, MINUTE),
    }


def escalations(node):
    """Return rules with further targets, edits that keep their state, and mutes with their callers."""
    one, alarms = node.one, node.state.alarms
    rules = {"high": HIGH | _notifying(node), "any": LOW | {"metric": "*"} | _notifying(node)}
    edits = []
    for known in alarms.rules.values():
        edit = set_alarm(known.rule)
        edit.set_alarm.replaces.CopyFrom(edit.set_alarm.rule)
        changes = _notifying(node) | {"name": one(known.rule.name, "renamed", "high")}
        for field in changes:
            edit.set_alarm.rule.ClearField(field)
        edit.set_alarm.rule.MergeFrom(type(edit.set_alarm.rule)(**changes))
        edits.append(edit)
    alarm, sensor, metric = one(*alarms.instances or [("high", "a", "m")])
    mute = {"alarm": alarm} | one({}, {"sensor": sensor}, {"sensor": sensor, "metric": metric})
    mute |= one({}, {"for_nano": one(TEN, 2 * MINUTE)}, {"for_nano": MINUTE}, {"unmute": True})
    mute["only_firing"] = node.state.feature_level >= features.V0_10 and one(True, False, False)
    target = {"name": "loud", "kind": "pushover", "url": EMERGENCY_URL}
    return [
        *alarm_operations(node, rules, "ab"),
        *[Operation(set_alarm_target={"target": target})] * (0 if "loud" in alarms.targets else 30),
        *edits * 4,
        *[Operation(mute_alarm=mute, caller=one(*CALLERS))] * 8,
        *[node.write({("a", "m"): NUMBERS, ("a", "x"): (1.0, 1.0, 9.0), ("b", "m"): (9,)})] * 12,
    ]


def rights_to_mute(node):
    usual = access(node)
    name = node.one("a", "b")
    token = {"name": name, "hash": name.encode() * 32, "read": ["g"], "mute": node.one(True, True, False)}
    for change in _of_kind(usual, "change_logins"):
        if change.HasField("create_link"):
            change.create_link.read_only = True
            change.create_link.may_mute = node.one(True, False)
    return [*usual, *[Operation(create_token=token)] * 4, *[Operation(revoke_token={"name": name})] * 3]


def successors(node):
    """Return writers that take a series over, keep it for about seven days, and then go back behind the handover."""
    one, state, name = node.one, node.state, {"sensor": "a", "metric": "m"}
    series = state.find_series("a", "m")
    if not (series and series.reading_count):
        return [written_by(node, "db:a", [Reading("a", "m", NOW - 400 * DAY, 1.0)])]
    handovers = state.settings.writers.handovers_of(series.series_ref).handovers
    writer = one("db:a", "db:b", "site:", *[handovers[-1].writer if handovers else "db:b"] * 9)
    since = handovers[-1].since_unix_nano if handovers else series.last_time
    later = series.last_time + one(1, SECOND, 7 * DAY, 8 * DAY, 8 * DAY)
    return [
        *[written_by(node, writer, [Reading("a", "m", later, 1.0)])] * 20,
        *[written_by(node, writer, [Reading("a", "m", since + one(-1, 0, 1), 2.0)])] * 10,
        written_by(node, writer, [Reading(twin_of("a", writer), "m", since, 2.0)]),
        Operation(change_handovers=name | {"step": one("LEAVE", "LEAVE_WITH_ALL")}, writer=writer),
        *move_steps(node, series, name) * 30,
        *[Operation(delete_series={"sensor": "a*", "metric": "*"})] * (30 if state.series_count > 1 else 1),
    ]


def widened(node):
    """Return a site's floats for series of integers, with their roll-ups, alarms and marks. None begins with floats."""
    one, sensor = node.one, node.one("v", "w")
    series = node.state.find_series(sensor, "m")
    has_readings = series and series.reading_count
    time = series.last_time if has_readings else node.unix_ns - HOUR
    stored_type = (series and series.value_type) or ValueType.INTEGER

    def write(writer, *values):
        readings = {time + n * TEN: value for n, value in enumerate(values, one(0, 1, 1))}
        return sent(node, readings, writer=writer, sensor=sensor)

    marks = {"position_id": 1, "is_new": True, "sensors": ["*"], "metrics": ["*"]}
    return [
        *node.some(_round_with_ends(node, sensor, stored_type), 8),
        *[write("site:n", *node.some((1, 9, 2**53 + 1), 1, 2, 30))] * 10,
        *[write(one("site:n", "site:n", "site:n", "db:a", ""), one(2.0, 2.5, 9.5))]
        * (3 if has_readings else 0),
        sent(node, {NOW - DAY: one(3, 3.5)}, "m@1m.max", writer="site:n", sensor=sensor),
        Operation(set_alarm={"rule": HIGH | {"name": "high", "sensor": "*", "metric": "m"}}),
        Operation(change_forwarding={"add_marks": marks}),
        *[Operation(delete_series={"sensor": sensor, "metric": "*"})]
        * (6 if stored_type is ValueType.FLOAT else 1),
    ]


SUBJECTS_20 = {
    subject.__name__: subject
    for subject in (
        *(claims, device_twins, first_and_last, corrected_positions),
        *(escalations, rights_to_mute, successors, widened),
    )
}
