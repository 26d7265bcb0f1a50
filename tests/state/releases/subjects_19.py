"""The subjects that feature level 19 has added, in the form of those in subjects.py."""

from __future__ import annotations

from appliance.model import IMPORT_PRODUCER_PREFIX, ValueType
from appliance.names.origins import FieldType, Origin
from appliance.names.roll_ups import STDDEV_STATISTIC, roll_up_metric
from appliance.names.twins import twin_of
from appliance.state.alarms.operations import set_alarm
from appliance.state.forward.table import id_of_name
from appliance.state.settings.writers import RefusalReason, mover_name
from appliance.state.write_operations import SmallWrite, gather
from appliance.times.nanoseconds import TIME_MIN
from appliance.tsdb.encoding.series_keys import key_of
from appliance.tsdb.series.fingerprints import times_checksum
from raftberry.internal.v1.command_pb2 import Operation
from tests.names.references import encode_origin
from tests.state.alarms.batches import Reading, batch_of, write_batch
from tests.state.alarms.home import MINUTE, SECOND
from tests.state.fakes import NOW, columns
from tests.state.random_operations import span_delete
from tests.state.releases.subjects import DAY, HIGH, HOUR, LOW, NUMBERS, TEN, alarm_operations

IMPORT = IMPORT_PRODUCER_PREFIX + "0" * 32
CALLERS = ("local", "token:s", "token:s", "")
WRITERS = ("db:a", "db:b", "db:a", "db:b", "db:raftberry", "site:", "site:n", "site:n/a")


def written_by(node, writer, readings):
    operation = write_batch(node.state, readings, by_ref=node.one(True, True, False))
    operation.writer = writer
    return operation


def move_steps(node, series, name):
    """Return the steps of the move to a twin that is under way, if there is one."""
    record = node.state.settings.writers.handovers_of(series.series_ref)
    if not record.leaver:
        return []
    copy = Reading(
        twin_of(name["sensor"], record.leaver), "m", series.last_time, "t" if series.is_text else 1.0
    )
    steps = [written_by(node, mover_name(series.series_ref, record.leaver), [copy])]
    for step in ("END", "CANCEL"):
        steps.append(Operation(change_handovers=name | {"step": step}, writer=record.leaver))
    for span in () if series.is_text else record.taken:
        steps.append(span_delete(node, series.names, span.first_unix_nano, span.last_unix_nano))
        steps[-1].writer = node.one(record.leaver, record.leaver, "db:a")
    return steps


def writers(node):
    one, state, writer = node.one, node.state, node.one(*WRITERS)
    sensor, is_text = one(("a", False), ("a", False), ("b", False), ("b", True))
    name, series = (
        {"sensor": sensor, "metric": "m", "is_text": is_text},
        state.find_series(sensor, "m", is_text=is_text),
    )
    last = series.last_time if series and series.reading_count else NOW - 400 * DAY
    time, value = last + one(1, 1, 1, SECOND, 8 * DAY, 0, -1), "t" if is_text else one(1.0, 9.0)
    readings = [Reading(sensor, "m", time + n, value) for n in range(one(1, 1, 2))]
    step = name | {
        "step": one("REPEAT", "REPEAT", "LEAVE", "LEAVE_WITH_ALL", "LEAVE_WITH_APPENDED"),
        "repeated": {"first_unix_nano": last - one(0, 1, DAY), "last_unix_nano": last},
    }
    reason = series and series.reading_count and state.refusal_reason_for(series, writer, TIME_MIN)
    origin = encode_origin(Origin("c", (), "m", FieldType.FLOAT))
    imported = {"sensor": "c", "metric": "m", "origin": origin, "last_unix_nano": NOW, "writer": writer}
    return [
        *[written_by(node, writer, readings)] * 20,
        *[written_by(node, writer, [Reading(twin_of(sensor, writer), "m", time, value)])] * 2,
        *[Operation(change_handovers=step, writer=writer)]
        * (10 if reason in (RefusalReason.OVERLAPS, RefusalReason.CROWDED) else 1),
        *(move_steps(node, series, name) if series else []) * 12,
        written_by(node, "", [Reading(one("a", "c", "c"), "m", time, 1.0)]),
        written_by(node, writer, [Reading(one("c", "d"), one("m", "m@1m.max"), NOW - DAY, 1.0)]),
        Operation(add_origins={"origins": [imported]}),
        Operation(set_alarm={"rule": HIGH | {"name": "high", "sensor": sensor, "metric": "m"}}),
        *[Operation(delete_series={"sensor": one("a*", "b*", "*@*", "*@*", "[cd]"), "metric": "*"})] * 2,
    ]


def retention_round(node, sensor):
    """Return the operations of retention. A round that is due mostly follows, and leaves no window to compute."""
    one, name, series = node.one, {"sensor": sensor, "metric": "m"}, node.state.find_series(sensor, "m")
    policy = {
        "sensor": sensor,
        "metric": "*",
        "keep_nano": DAY,
        "roll_ups": one([], *[[{"width_nano": MINUTE}]] * 2),
    }
    policies = [Operation(set_policy={"policy": policy})]
    if not (series and series.reading_count and (known := node.state.retention.policies.find(sensor, "m"))):
        return policies * 2
    window = series.last_time // MINUTE * MINUTE
    drop = name | {"before_unix_nano": one(window, window + MINUTE, window + MINUTE)}
    drops = [Operation(drop_readings={"series": [drop]})]
    if node.state.retention.droppable_before(series) > series.last_time or not known.roll_ups:
        return policies * 3 + drops * 10
    values = dict.fromkeys(("min", "max", *one((), (), (STDDEV_STATISTIC,))), one(1.0, 4.0, 6.0, 9.0))
    rolled = name | {
        "width_nano": MINUTE,
        "mark_index": series.roll_up.marked_index if series.roll_up else 0,
        "rolled_to_unix_nano": window + MINUTE,
        "columns": [
            columns([window], [3], sensor, "m@1m.count", value_type=ValueType.INTEGER),
            *(
                columns([window], [value], sensor, roll_up_metric("m", MINUTE, statistic))
                for statistic, value in values.items()
            ),
        ],
    }
    is_marked = series.roll_up and series.written_from > series.last_time
    return (
        policies
        + drops
        + [Operation(roll_up=rolled) if is_marked else Operation(mark_roll_ups={"series": [name]})] * 20
    )


def _imported_windows(node, sensor, width_ns):
    """Return roll-ups as an import or a site brings them: before, among or after the readings."""
    one = node.one
    first = one(NOW - DAY, NOW - HOUR, node.unix_ns - MINUTE, node.unix_ns)
    readings = [
        Reading(
            sensor, roll_up_metric("m", width_ns, statistic), (first // width_ns - back) * width_ns, value
        )
        for statistic, value in (("min", 1.0), ("max", 2.0), ("count", 3))
        for back in (1, 0)
    ]
    if one(True, False):
        return written_by(node, "site:n", readings)
    operation = node.state.write_operation(batch_of(readings, node.state), has_sequence=True)
    operation.producer_id, operation.sequence = IMPORT, node.state.producer_highest(IMPORT) + 1
    return operation


def resting(node):
    one, sensor = node.one, node.one("a", "b", "c")
    return [
        *retention_round(node, sensor) * 2,
        *[node.write({(sensor, "m"): (1,) if sensor == "b" else (1.0,)})] * 8,
        one(
            Operation(set_series={"sensor": sensor, "metric": "m", "unit": "W"}),
            span_delete(
                node, (sensor, one("m", "m@1m.max")), *sorted((node.time(), one(TIME_MIN, node.time())))
            ),
            Operation(delete_series={"sensor": one(sensor, "[ab]"), "metric": one("m", "m@*")}),
            Operation(delete_listed_series={"keys": [key_of(sensor, one("m", "m@1m.count"))]}),
        ),
    ]


def brought_roll_ups(node):
    """Return imported and forwarded roll-ups, under policies whose longest glob is not the narrowest."""
    one, sensor = node.one, node.one("a", "b")
    glob, metric, width_ns = one(("[cde]", "*", MINUTE), ("[cf]", "m", HOUR), ("d", "m", one(MINUTE, HOUR)))
    globs, roll_ups = {"sensor": glob, "metric": metric}, [{"width_nano": width_ns, "keep_nano": 9 * DAY}]
    return [
        *retention_round(node, sensor),
        *[_imported_windows(node, sensor, one(MINUTE, MINUTE, HOUR))] * 8,
        *[_imported_windows(node, "c", HOUR)] * (1 if node.state.find_series("c", "m@1h.max") else 30),
        *[node.write({(sensor, "m"): (1.0,)})] * 3,
        *[write_batch(node.state, [Reading(sensor, "m", NOW - 2 * DAY, 1.0)])] * 3,
        *[Operation(set_policy={"policy": globs | {"keep_nano": one(DAY, 2 * DAY), "roll_ups": roll_ups}})]
        * (1 if (glob, metric) in node.state.retention.policies.policies else 30),
        Operation(delete_policy=globs),
        *[Operation(delete_series={"sensor": sensor, "metric": one("m", "m@1m.*")})] * 2,
    ]


def watched_roll_ups(node):
    one = node.one
    rules = {"high": HIGH | {"metric": "m@1m.max"}, "low": LOW | {"metric": "m@1m.m*"}}
    turns = []
    for (alarm, sensor, metric), instance in node.state.alarms.instances.items():
        if instance.cursor:
            times = [node.unix_ns // MINUTE * MINUTE - back * MINUTE for back in one([0], [1], [2, 1, 0])]
            windows = {
                "alarm": alarm,
                "sensor": sensor,
                "metric": metric,
                "read_until": times[-1] + MINUTE - 1,
            }
            windows["read_from"] = instance.cursor.read_until + one(0, 0, 0, 0, 1)
            values = [one(1, 4, 6) for _ in times]
            value_type = one(ValueType.FLOAT, ValueType.FLOAT, ValueType.INTEGER)
            windows["columns"] = one(
                None, *[columns(times, values, sensor, metric, value_type=value_type)] * 5
            )
            turns.append(Operation(turn_alarms={"windows": [windows], "taker": 7}))
    return [
        *node.rng.sample(alarm_operations(node, rules, "ab"), 12),
        *retention_round(node, one("a", "b")),
        *[node.write({("a", "m"): (1.0,), ("b", "m"): (2.0,)})] * 6,
        *(node.some(turns, 12) if turns else ()),
    ]


def edited_alarms(node):
    """Return rules that are renamed or have a number for their text, and backlogs in several writes."""
    one, alarms, sensor = node.one, node.state.alarms, node.one("a", "b")
    rules = {
        "high": HIGH | {"for_nano": one(TEN, MINUTE)},
        "on": {"condition": one("IS", "IS_NOT"), "text": "on", "number": one(None, 1, 6)},
    }
    edits = [
        Operation(
            set_alarm={
                "rule": HIGH | {"name": one("high", "new"), "sensor": "*", "metric": "m"},
                "if_new": True,
            }
        ),
        Operation(delete_alarm={"name": "new"}),
    ]
    for known in alarms.rules.values():
        edit = set_alarm(known.rule)
        edit.set_alarm.replaces.CopyFrom(edit.set_alarm.rule)
        edit.set_alarm.replaces.for_nano += one(0, 0, 0, 1)
        edit.set_alarm.rule.name = one(known.rule.name, "high", "renamed")
        edits += [edit] * 2
    series = node.state.find_series(sensor, "m")
    first = series.last_time if series and series.reading_count else node.unix_ns - DAY
    value, step_ns = one(*NUMBERS), one(SECOND, TEN, MINUTE)
    backlog = [Reading(sensor, "m", first + n * step_ns, value) for n in range(1, one(2, 3, 9))]
    return [
        *alarm_operations(node, rules, "abc"),
        *edits * 2,
        *[write_batch(node.state, backlog)] * 20,
        *[node.write({("c", "m"): ("on", "ON", "On", "oN", "off", 1.0, 0.0)})] * 10,
    ]


def forwarding(node):
    one, sensor = node.one, node.one("a", "b")
    position_id = one(1, 1, 2, id_of_name("x"), id_of_name("x"), id_of_name("y"), id_of_name("z"))
    position = node.state.marks.find(position_id)
    added = {"position_id": position_id, "is_new": one(position is None, position is None, True, False)}
    added |= {"sensors": one(["*"], ["*"], ["a", "c"]), "metrics": one(["*"], ["m"], ["m@*"])}
    added |= {"is_by_hand": position_id > 2, "start_unix_nano": one(None, None, NOW, node.time())}
    lacking = (
        sorted(set(node.some(position.closed[0].tolist(), 0, 1, 2)))
        if position and position.closed.size
        else []
    )
    confirmation = {
        "revision": (position.header.revision if position else 0) + one(0, 0, 0, 0, 1),
        "run_id": 5,
        "series": lacking,
        "from_unix_nano": [one(NOW, node.time()) for _ in lacking],
        "reading_counts": [one(1, 2) for _ in lacking],
        "series_end": one(0, 0, 3),
        "totals": {"lost_count": one(0, 2)},
        "removed_count": one(0, 2),
    }
    receiver = {
        "name": "r",
        "url": "http://r.invalid",
        "sensor": "*",
        "metric": "*",
        "position_id": one(1, 1, 2),
    }
    receiving = {"receiver": receiver, "adopt_key": one("", "forward/x"), "reaches": one("", "a b")}
    progress = {
        "name": "r",
        "position_id": 1,
        "term": 1,
        "change": {"value": b"p"},
        "status": {"waiting_count": 1},
    }
    return [
        *node.some(retention_round(node, sensor), 10),
        *[node.write({("a", "m"): (1.0,), ("b", "m"): (1.0, "t"), ("c", "x"): (1,)})] * 10,
        *[Operation(change_forwarding={"add_marks": added}, caller=one(*CALLERS))] * (4 if position else 12),
        *[
            Operation(
                change_forwarding={
                    "confirm_marks": {"position_id": position_id, "confirmation": confirmation}
                }
            )
        ]
        * (8 if position else 1),
        *[Operation(change_forwarding={"set_receiver": receiving})] * 2,
        Operation(change_forwarding=one({"delete_receiver": "r"}, {"progress": progress})),
        one(
            Operation(put={"key": "forward/x"}),
            Operation(delete_series={"sensor": sensor, "metric": "m"}),
            span_delete(node, ("a", "m"), *sorted((node.time(), one(NOW, node.time())))),
        ),
    ]


def transactions(node):
    one, state = node.one, node.state
    keys, conditions = node.rng.sample(("k", "l", "mm", "n"), 4), []
    for key in node.some(keys, 0, 1, 1, 2):
        record, is_of_creation = state.key(key), one(True, False)
        revision = (record.create_revision if is_of_creation else record.mod_revision) if record else 0
        conditions.append(
            {"key": key, "revision": one(*[revision] * 6, 0, revision + 1), "is_of_creation": is_of_creation}
        )
    puts = [
        {"key": key, "value": bytes(one(0, 1, 4)), "ttl_seconds": one(0, 10, 60)}
        for key in keys[: one(0, 1, 1, 2)]
    ]
    transact = {"conditions": conditions, "puts": puts, "deletes": keys[one(0, 2, 2, 2, 3, 3, 4, 4) :]}
    sent = Operation(
        **one(*[{"transact": transact}] * 4, {"put": {"key": keys[0]}}, {"delete": {"key": keys[0]}})
    )
    sent.caller = one(*CALLERS)
    if one(True, False):
        sent.producer_id, sent.sequence = "p", max(state.producer_highest("p") + one(1, 1, 1, 1, 0), 1)
    earlier = node.totals.setdefault("transactions", [])
    earlier.append(one(sent, sent, sent, *earlier[-1:]))
    due = state.due_expirations()
    expire = {"keys": [key for key, _ in due], "mod_revisions": [revision for _, revision in due]}
    return [*earlier[-1:] * 8, Operation(expire=expire)]


def small_write_of(operation):
    """Return the write that a node may gather in place of an operation, or None."""
    write = operation.write_batch
    producer = f"{operation.producer_id}*{operation.token}" if operation.token else operation.producer_id
    checksums = write.fingerprint, operation.times_checksum
    small = SmallWrite(write.series, write.times, write.values, producer, operation.sequence, *checksums)
    return small if write.count and small.operation() == operation else None


def gathered(node):
    one, state, writes = node.one, node.state, []
    earlier = node.totals.setdefault("writes", [])
    values = {("a", "m"): (1.0, 9.0), ("b", "m"): (1,)}
    for producer in node.rng.sample(("p", "q", "", IMPORT), one(2, 3)):
        batch = batch_of(node.batch(values)[:2], state)
        operation = state.write_operation(batch, has_sequence=bool(producer))
        if producer:
            operation.producer_id, operation.token = producer, one("", "", "s")
            operation.sequence = max(
                state.producer_highest(producer, operation.token) + one(1, 1, 1, 2, 0), 1
            )
            operation.times_checksum = one(0, times_checksum(batch.times.tobytes()))
            operation.has_own_times = operation.times_checksum > 0
        writes += filter(None, [small_write_of(operation)])
    writes += node.some(earlier[-6:], 0, 0, 1) if earlier else ()
    earlier += writes
    return [
        *([gather(writes)] * 12 if writes else ()),
        *[node.write(values)] * 4,
        one(
            Operation(delete_series={"sensor": "a", "metric": "m"}),
            Operation(set_alarm={"rule": HIGH | {"name": "high", "sensor": "*", "metric": "m"}}),
        ),
    ]


SUBJECTS_19 = {
    subject.__name__: subject
    for subject in (
        *(writers, resting, brought_roll_ups, watched_roll_ups),
        *(edited_alarms, forwarding, transactions, gathered),
    )
}
