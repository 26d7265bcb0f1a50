"""Random histories that stay with one subject, with so few names, times and values that they meet at boundaries.

Each subject returns the operations that may come next. Those that it lists more often are more likely.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from random import Random

from appliance import features
from appliance.model import ValueType
from appliance.replication.membership.feature_levels import REQUIREMENTS
from appliance.state.alarms.operations import end_silences, turn_alarms
from appliance.state.corrections import add_correction
from appliance.tsdb.encoding.batch_codec import encode_batch
from appliance.tsdb.encoding.series_keys import key_of, text_key
from raftberry.internal.v1.command_pb2 import Operation
from tests.state.alarms.batches import Reading, batch_of, write_batch
from tests.state.alarms.home import MINUTE, SECOND
from tests.state.broker import changes as mqtt
from tests.state.corrections.changes import continues, convert, new_meter, strike, within
from tests.state.fakes import NOW, Cluster, columns
from tests.state.random_operations import span_delete
from tests.state.releases.replay import small_limits, subject_options

HOUR = 60 * MINUTE
DAY = 24 * HOUR
TEN = 10 * SECOND
ZONE = {"name": "z", "since_unix_second": [0], "offset_seconds": [0]}
# NOW is 08:00 UTC.
QUIET = {"start_minute": 8 * 60 + 5, "end_minute": 8 * 60 + 45, "time_zone": "z"}


class Writer(Cluster):
    """A cluster that draws its own history."""

    def __init__(self, level, seed, options=None):
        super().__init__(options or subject_options(), level=level)
        self.rng = Random(seed)
        self.totals = {}

    def one(self, *choices):
        return self.rng.choice(choices)

    def some(self, choices, *counts):
        return self.rng.choices(choices, k=self.one(*counts))

    def next_of(self, subject):
        """Draw one of a subject's operations that a node may propose at the cluster's feature level."""
        return self.one(*filter(self._may_propose, subject(self)))

    def _may_propose(self, operation):
        needs = REQUIREMENTS.get(operation.WhichOneof("kind"), ())
        return not any(need.level > self.state.feature_level and need.is_used(operation) for need in needs)

    def time(self):
        """Return the time of a reading: of now, late, or on either side of where the future begins."""
        ahead = self.one(5 * MINUTE, 5 * MINUTE + 1, DAY) if self.rng.random() < 0.04 else 0
        return self.unix_ns + (ahead or self.one(0, 0, 0, 1, 1, 2, -TEN, -MINUTE))

    def batch(self, values_by_names):
        names = self.some(list(values_by_names), 1, 1, 2, 3, 6, 14)
        return [Reading(*name, self.time(), self.one(*values_by_names[name])) for name in names]

    def write(self, values_by_names):
        return write_batch(self.state, self.batch(values_by_names), by_ref=self.one(True, True, False))

    def change_broker(self, changes, readings=(), **fields):
        usual = {"epoch": self.state.settings.epoch, "sequence": self.state.broker.sequence + 1, "writer": 5}
        operation = Operation(change_broker=usual | fields | {"changes": changes})
        if readings:
            encode_batch(batch_of(readings, self.state), operation.change_broker.readings)
        return operation


def serve(node):
    """Return what starts the broker, if it is off."""
    serving = {"member_id": 7, "epoch": 1}
    steps = [{"set_broker": {"is_on": True}}, {"name_serving": serving}]
    return [Operation(change_settings=step) for step in steps] * 200 * (not node.state.settings.epoch)


def alarm_operations(node, rules, sensors):
    """Return the operations that every kind of alarm has."""
    one, alarms, elapsed_ns = node.one, node.state.alarms, node.state.elapsed_ns
    name, sensor = one(*rules), one(*sensors)
    rule = {
        "name": name,
        "sensor": one("*", "*", sensor),
        "metric": "m",
        "for_nano": one(0, 0, TEN, 2 * MINUTE),
    }
    rule |= {"repeat_nano": one(0, MINUTE), "to": one([], [], ["mqtt"]), "quiet": one(None, None, QUIET)}
    due = alarms.schedule.review(elapsed_ns, silences_from_ns=0).due
    instances = list(alarms.instances.values())
    key = one(*alarms.instances or [(name, sensor, "m")])
    mute = {"alarm": key[0], **one({}, {"sensor": key[1], "metric": key[2]})}
    target = one("json", "mqtt")
    notices = [{"event": max(alarms.events.last_id - back, 0), "target": target} for back in (one(0, 1), 2)]
    stale = turn_alarms(node.some(instances, 1, 3) if instances else [], 8)
    for turn in stale.turn_alarms.turns:
        turn.since_nano += one(0, 0, 0, 1)
        turn.ringing = one(turn.ringing, turn.ringing, not turn.ringing)
    return [
        *[Operation(set_zone={"zone": ZONE})] * 200 * (not node.state.retention.policies.zones.offsets),
        *[Operation(set_alarm={"rule": rule | rules[name]})] * (4 if name in alarms.rules else 30),
        *[Operation(set_alarm_target={"target": {"name": target, "kind": target, "url": "u"}})]
        * (0 if target in alarms.targets else 10),
        *[turn_alarms(due, 7)] * (25 if due else 0),
        *[stale] * 3,
        *[Operation(mute_alarm=mute | one({}, {"for_nano": one(TEN, 2 * MINUTE)}, {"unmute": True}))] * 5,
        Operation(take_notices={"notices": notices, "taker": 9, "failure": one("", "down")}),
        Operation(
            close_notices={"notices": notices, "given_up": one(True, False), "failure": one("", "full")}
        ),
        one(Operation(delete_alarm={"name": name}), Operation(delete_alarm_target={"name": target})),
        Operation(delete_series={"sensor": sensor, "metric": one("m", "*")}),
        one(
            Operation(
                delete_listed_series={"keys": [key_of(sensor, "m"), text_key(key_of(one(*sensors), "m"))]}
            ),
            Operation(set_series={"sensor": sensor, "metric": "m", "unit": "W"}),
            Operation(report_node={"problem": {"node": "n", "kind": "down"}, "ringing": one(True, False)}),
            Operation(
                drop_readings={"series": [{"sensor": sensor, "metric": "m", "before_unix_nano": node.time()}]}
            ),
        ),
    ]


NUMBERS = (0.0, 2.0, 3.0, 4.0, 5.0, 6.0, 6.0, math.nan)
HIGH = {"condition": "ABOVE", "limit": 5, "until": 3}
LOW = {"condition": "BELOW", "limit": 2, "until": 4}


def limits(node):
    rules = {"high": HIGH, "low": LOW, "peak": HIGH | {"until": 5}}
    values = {("a", "m"): NUMBERS, ("b", "m"): (1, 3, 5, 6), ("c", "m"): NUMBERS, ("d", "x"): (1.0,)}
    return [*alarm_operations(node, rules, "abc"), *[node.write(values)] * 25]


def texts(node):
    rules = {
        "is": {"condition": "IS", "text": "open"},
        "not": {"condition": "IS_NOT", "text": "shut"},
        "high": HIGH,
    }
    words = ("open", "open", "shut", "shut", "ajar")
    values = {("a", "m"): (*words, 1.0, 9.0, math.nan), ("b", "m"): (*words, 9), ("c", "m"): words}
    return [*alarm_operations(node, rules, "abc"), *[node.write(values)] * 25]


def silences(node):
    one = node.one
    silent = {"condition": "SILENT", "metric": one("*", "*", "m"), "for_nano": one(TEN, MINUTE, 2 * MINUTE)}
    values = dict.fromkeys([("a", "m"), ("a", "LWT"), ("b", "m"), ("b", "online")], (0.0, 0.0, 1.0, math.nan))
    values |= {("z2m", "availability"): (1.0,), ("b", "status"): (0,), ("a", "text"): ("t",)}
    will = {"client_id": "c", "message": {"topic": one("a/m", "b")}}
    firing = [instance for instance in node.state.alarms.instances.values() if instance.is_firing]
    change = one({"set_will": will}, {"delete_will": "c"})
    return [
        *serve(node),
        *alarm_operations(node, {"quiet": silent, "still": silent}, ["a", "b", "z2m", "never"]),
        *[node.write(values)] * 14,
        *[node.change_broker([change], node.batch(values))] * 8,
        end_silences(firing[:1], 7),
    ]


def _counted(node, step_ns):
    """Return readings of meters that rise, rest, restart, and have glitches that they undo at once or later."""
    readings, one = [], node.one
    for place, sensor in enumerate(node.some("aab", 1, 1, 2, 5)):
        total, offset = node.totals.get(sensor, (20.0, 0.0))
        total = 0.0 if node.rng.random() < 0.06 else total + one(0, 0.5, 1, 1, 3)
        offset = (0.0 if offset else one(-total, -total / 2, 50.0)) if node.rng.random() < 0.15 else offset
        node.totals[sensor] = total, offset
        value = one(*[total + offset] * 20, math.nan, math.inf)
        readings.append(Reading(sensor, "m", node.time() + place * step_ns, value))
    return write_batch(node.state, readings)


def meters(node):
    tap = {"condition": "COUNTS_ABOVE", "limit": 3, "until": node.one(0, 1, 3)}
    rules = {name: tap | {"within_nano": MINUTE * node.one(1, 1, 2)} for name in ("tap", "pipe")}
    return [*alarm_operations(node, rules, "ab"), *[_counted(node, 3)] * 50]


def daily_meters(node):
    rule = {"name": "tap", "sensor": "*", "metric": "m", "condition": "COUNTS_ABOVE", "within_nano": 10 * DAY}
    return [_counted(node, SECOND) if node.state.alarms.rules else Operation(set_alarm={"rule": rule})]


def _rounds(node, sensor):
    """Return the operations of retention. Its windows are a minute wide."""
    one, series = node.one, node.state.find_series(sensor, "m")
    name, window = {"sensor": sensor, "metric": "m"}, node.unix_ns // MINUTE * MINUTE - one(0, MINUTE)
    roll_ups = [{"width_nano": width} for width in one([], [MINUTE], [MINUTE], [MINUTE, HOUR])]
    policy = {"sensor": one("*", "*", "a"), "metric": "*", "keep_nano": DAY, "roll_ups": roll_ups}
    corrected = {"metric": "m@1m.max", "time_unix_nano": window - one(0, MINUTE)}
    rolled = name | {
        "width_nano": MINUTE,
        "mark_index": series.roll_up.marked_index if series and series.roll_up else 0,
        "rolled_to_unix_nano": one(window + MINUTE, series.last_time if series else 0),
        "columns": [
            columns([window], [one(*NUMBERS)], sensor, "m@1m.max"),
            columns([window], [3], sensor, "m@1m.count", value_type=ValueType.INTEGER),
        ],
        "corrected": [corrected | one({}, {"number": 9}, {"number": 1})] * one(0, 1, 1),
    }
    drop = name | {"before_unix_nano": one(NOW, window, node.time(), node.unix_ns + DAY)}
    return [
        *[Operation(set_policy={"policy": policy})] * (1 if node.state.retention.policies.policies else 30),
        *[Operation(mark_roll_ups={"series": [name]})] * 3,
        *[Operation(roll_up=rolled)] * 6,
        *[Operation(drop_readings={"series": [drop]})] * 2,
    ]


def retention(node):
    one, sensor = node.one, node.one("a", "b")
    metric = one("m", "m", "m@1m.max")
    own = {"series": [{"sensor": sensor, "metric": "m"}], "replace": True}
    return [
        *_rounds(node, sensor),
        *[node.write({("a", "m"): (1.0,), ("b", "m"): (2.0,)})] * 6,
        span_delete(node, (sensor, "m"), *sorted((node.time(), one(NOW, node.time())))),
        Operation(delete_policy={"sensor": one("*", "a"), "metric": "*"}),
        *[Operation(delete_series={"sensor": one(sensor, "?"), "metric": one(metric, "m@*")})] * 2,
        Operation(
            set_owner_fields=own | {"series_edit": {"layer": one({"unit": "W", "name": "n"}, {"rank": 1})}}
        ),
    ]


def corrections(node):
    one, sensor = node.one, node.one("a", "a", "b")
    start, end = one(NOW, node.unix_ns - MINUTE, node.unix_ns), node.unix_ns + one(1, MINUTE, HOUR)
    added = add_correction(
        one(
            strike(sensor, start, end),
            within(sensor, 1, 5),
            convert(sensor, 2, 1, start, end),
            new_meter(sensor, node.time()),
            continues(sensor, one("b", "c"), start),
        )
    )
    added.change_corrections.add.request_id = one(0, 0, 1, 2)
    deleted = Operation(change_corrections={"delete": one(*node.state.corrections.by_id, 9)})
    for change in (added.change_corrections, deleted.change_corrections):
        roll_up = node.state.find_series(sensor, "m@1m.max")
        window = {"metric": "m@1m.max", "time_unix_nano": start, **one({}, {"number": one(1, 9)})}
        for _ in range(one(0, 1) if roll_up else 0):
            change.windows.add(**window, last_time_unix_nano=roll_up.last_time - one(0, 0, 0, 1))
    tap = {"condition": "COUNTS_ABOVE", "limit": 3, "until": 3, "within_nano": 5 * MINUTE}
    rules = {"high": HIGH | {"metric": one("m", "m@1m.max")}, "tap": tap | {"metric": one("m", "m@1m.max")}}
    rules["quiet"] = {"condition": "SILENT", "for_nano": MINUTE}
    values = {("a", "m"): NUMBERS, ("b", "m"): (1, 3, 6), ("c", "m"): ("text",)}
    return [
        *node.rng.sample(alarm_operations(node, rules, "ab"), 12),
        *_rounds(node, sensor),
        *[node.write(values)] * 14,
        *[added] * 6,
        *[deleted] * 4,
    ]


def devices(node):
    one, sensor, changes = node.one, node.one("a", "b", "c"), node.state.descriptions.changes
    series = [{"sensor": name, "metric": "m"} for name in node.rng.sample("abc", one(1, 2))]
    stored = changes.by_id.get(
        number := one(*changes.by_id, changes.last_id + 1, changes.last_id + one(1, 2))
    )
    change = {
        "id": number,
        "revision": (stored.revision if stored else 0) + one(0, 0, 0, 0, 1),
        "series": series,
    }
    change |= {
        "old_device": one("d", "e"),
        "steps": [{}] * one(0, 0, 1, 2),
        "old_name": "n" * one(0, 1, 2, 9),
    }
    hiding = {
        "devices": [one("d", "e")],
        "replace": True,
        "device_edit": {"layer": {"hidden": one(True, False)}},
    }
    rules = {
        "high": HIGH,
        "quiet": {"condition": "SILENT", "for_nano": TEN},
        "is": {"condition": "IS", "text": "t"},
    }
    return [
        *node.rng.sample(alarm_operations(node, rules, "abc"), 12),
        *[node.write({("a", "m"): NUMBERS, ("a", "x"): (1,), ("b", "m"): (9.0, "t"), ("c", "m"): (9,)})] * 8,
        *[Operation(set_device_change={"change": change, "delete": one(False, False, False, True)})] * 12,
        *[Operation(set_owner_fields=hiding)] * 6,
        Operation(delete_series={"sensor": sensor, "metric": "*"}),
    ]


def descriptions(node):
    one, some = node.one, node.some
    names = [{"sensor": sensor, "metric": "m"} for sensor in "abcd"]
    fields = {
        "unit": one("W", "kW"),
        "name": "n" * one(1, 2, 3),
        "room": "r",
        "kind": "meter",
        "words": ["a", "b"],
    }
    layer = dict(some(list(fields.items()), 0, 1, 2))
    layer |= {"number_words": [{"number": 2, "word": "c"}] * one(0, 1)} if "words" in layer else {}
    edit = {"layer": layer, "reset": some(list(fields), 0, 0, 2, 5)}
    own = {"series": some(names, 0, 1, 2), "devices": some("defg", 0, 1, 2), "replace": one(True, False)}
    own |= {
        "series_edit": edit,
        "device_edit": edit,
        "labels": one(None, None, {"labels": {"l": one("1", "2")}}),
    }
    device = {
        "device": one("d", "x/d", "x/e", None),
        "hardware": one("h", None),
        "device_name": one("1", "2", None),
    }
    described = [name | {"layer": device | {"room": one("r", None)}} for name in some(names, 0, 1, 2)]
    topics = [
        {"topic": topic, "series": described} for topic in some(["t", "u", "p/s/d/o/c", "p/s/e/o/c"], 1, 2)
    ]
    view = {"name": one(*"uvwx"), "series": some(names, 1, 2), "period": "day", "on_home": one(True, False)}
    price = {"prices": [{"from_date": f"2026-01-0{day}"} for day in some("123", 0, 1, 2)]}
    return [
        *[node.write({("a", "m"): (1.0,), ("b", "m"): (1,)})] * 2,
        *[Operation(set_owner_fields=own)] * 6,
        *[Operation(set_discovery={"topics": topics})] * 5,
        *[
            Operation(
                set_feeds={"feeds": [name | {"topics": "t" * one(0, 1, 2)} for name in some(names, 1, 3)]}
            )
        ]
        * 2,
        *[
            Operation(
                change_views=one({"delete": view["name"]}, *[{"set": view, "replace": one(True, False)}] * 3)
            )
        ]
        * 3,
        Operation(set_prices=one(*names) | price),
        *[Operation(set_series=one(*names) | {"unit": one("W", "kW"), "labels": one({}, {"l": "1"})})] * 2,
        Operation(delete_series={"sensor": one("a", "b", "[bc]"), "metric": one("m", "x", "*")}),
    ]


def broker(node):
    one, state = node.one, node.state
    session, item, place = (
        one(1, 1, 2, 3),
        one(1, 2, 3),
        max(state.broker.next_number - one(0, 0, 1, 2, 4), 1),
    )
    retained = [mqtt.retain(one(*"tuvwxyz"), bytes(item)), mqtt.clear(one(*"tuvwxyz"))]
    changes = [
        *retained,
        *[mqtt.session(session), mqtt.enqueue(bytes(item), {place + n: one(1, 2) for n in range(item)})] * 2,
        *(mqtt.end(one(1, 2, 3, 4, 5)), mqtt.dequeue(place), mqtt.advance(place, item, is_released=item > 1)),
        *(mqtt.hold(session, item), mqtt.release(session, item), mqtt.will(str(session), bytes(item))),
        *(
            mqtt.subscribe(session, "f" * item),
            mqtt.unsubscribe(session, "f" * item),
            mqtt.no_will(str(item)),
        ),
    ]
    readings = node.batch({("a", "m"): (1.0,), ("b", "m"): (1,)}) * one(0, 0, 1)
    writer, sequence = one(1, 2, 3), state.broker.sequence
    first = state.broker.cursors.of(writer) + one(0, 1, 1, 1)
    span = {"writer": writer, "first_number": first, "last_number": first + 1, "time_unix_nano": node.time()}
    span["stamp"] = {"epoch": 1, "sequence": max(sequence - one(0, 0, 1, 3, 9), 0)}
    merge = node.change_broker(node.some(retained, 1, 3), readings, spool=span, epoch=0, sequence=0, writer=0)
    return [
        *serve(node),
        *[node.change_broker(node.some(changes, 1, 4, 8), readings)] * 10,
        *[merge] * 4,
        node.change_broker(retained, sequence=one(0, 1, sequence, sequence + 2), writer=one(5, 5, 6)),
        one(
            node.change_broker(retained, epoch=one(0, 2)),
            Operation(delete_series={"sensor": "a", "metric": "m"}),
        ),
    ]


def retries(node):
    one, key = node.one, node.one("k", "l", "mm", "n")
    condition = {"if_mod_revision": one(None, None, None, 0, node.state.revision)}
    kinds = [
        *[
            Operation(
                put={"key": key, "value": bytes(one(0, 1, 4)), "ttl_seconds": one(0, 10, 60), **condition}
            )
        ]
        * 3,
        Operation(delete={"key": key, **condition}),
        Operation(set_series={"sensor": one("a", "b"), "metric": "m", "unit": "W"}),
        Operation(delete_series={"sensor": "*", "metric": "m"}),
        write_batch(node.state, [Reading(one("a", "b"), "m", NOW + n, 1.0) for n in range(one(1, 2))]),
    ]
    earlier = node.totals.setdefault("sent", [kinds[0]])
    sent = Operation()
    sent.CopyFrom(one(one(*earlier[-6:]), one(*earlier), one(*kinds), one(*kinds)))
    if not sent.sequence or one(True, *[False] * 9):
        sent.producer_id = one(*"pppppq")
        step = one(1, 1, 1, 1, 1, 2, 7, 8, 9, -1, -8, -9, 255, 256)
        sent.sequence = max(node.state.producer_highest(sent.producer_id) + step, 1)
    sent.token = one("", "s", "s", "s", "t")
    earlier.append(sent)
    expire = {
        "keys": [key, "k"],
        "mod_revisions": [node.state.revision - one(0, 1) if node.state.revision else 0, 1],
    }
    token = one("s", "t")
    return [
        *[sent] * 14,
        Operation(expire=expire),
        one(
            Operation(create_token={"name": token, "hash": token.encode() * 32, "write": [one("*", "a")]}),
            Operation(revoke_token={"name": token}),
        ),
    ]


def access(node):
    one, name, other = node.one, node.one(*"abcd"), node.one(*"abcd")
    secret, cookie = name.encode() * one(*[32] * 9, 31), one(*"wxyz").encode() * 32
    login = one(
        *[{"create_link": {"id": name, "name": "n", "hash": one(secret, secret, secret, cookie)}}] * 3,
        *[{"redeem": {"link_hash": secret, "cookie_hash": cookie, "replaces": one("", other)}}] * 3,
        {"use": name},
        {"end": name},
        {"set_page_key": {"id": name, "page_key_hash": cookie}},
    )
    wall_ns = NOW + one(0, 0, 0, 0, 10 * MINUTE, DAY - 1, DAY, 90 * DAY)
    invite = {"public_key": secret, "uses": one(0, 1, 1, 2), "ttl_nano": one(MINUTE, 10 * MINUTE)}
    return [
        *[Operation(change_logins=login | {"time_unix_nano": wall_ns})] * 8,
        *[Operation(create_token={"name": name, "hash": secret, "read": ["g" * one(0, 1, 2, 3)]})] * 2,
        Operation(revoke_token={"name": name}),
        *[Operation(create_invite=invite)] * 2,
        *[Operation(consume_invite={"public_key": secret, "member_id": one(1, 2)})] * 3,
        Operation(revoke_invite={"public_key": secret}),
    ]


def settings(node):
    one, some, epoch = node.one, node.some, node.state.settings.epoch
    users = [{"name": name, "publish": ["f" * one(1, 2, 3)] * one(0, 1)} for name in some("abcd", 1, 2, 3, 4)]
    changes = [
        {"set_address": one("", "192.0.2.7")},
        {"set_broker": {"is_on": one(True, False), "topics": some("tu", 0, 1, 3, 4)}},
        {"name_serving": {"member_id": 7, "epoch": epoch + one(0, 1, 1, 1, 2)}},
        *[{"put_users": {"users": users, "must_be_new": one(True, False, False)}}] * 2,
        {"delete_user": one(*"abcd")},
        *[{"add_ignore_rule": {"filter": one(*"fghi"), "exceptions": some(["x", "y", "zz"], 0, 0, 1, 2)}}]
        * 2,
        {"delete_ignore_rule": one(*"fghi")},
        one(
            {"set_source": {"url": one("", "u")}},
            {"set_discovery_prefix": one("", "p")},
            {"set_backup_schedule": {"node": one("", "n"), "folder": "/", "every_nano": DAY, "keep": 1}},
            {"set_last_backup": {"time_unix_nano": one(0, NOW)}},
            {"set_backup_reminder": one(True, False)},
        ),
    ]
    changes.append({"set_broker": {"topics": some("tu", 0, 1), "added_topics": some("tv", 1, 2, 4)}})
    return [Operation(change_settings=change) for change in changes]


SUBJECTS = {
    subject.__name__: subject
    for subject in (
        *(limits, texts, silences, meters, daily_meters, corrections, devices),
        *(retention, descriptions, broker, retries, access, settings),
    )
}


def subject_history(subject: Callable, level: int, seed: int, *, entry_count: int = 250) -> list[str]:
    """Return steps for `replay_subject`. With two seeds of three, the cluster begins at the level before."""
    times = (
        (0, HOUR, 6 * HOUR, DAY, 2 * DAY) if subject is daily_meters else (0, 0, 0, 0, TEN, TEN, TEN, MINUTE)
    )
    steps = ([], ["look"], ["checkpoint"], ["checkpoint", "restart"])
    raised_at = (40, 80, None)[seed % 3] if level > features.OLDEST else None
    with small_limits():
        node = Writer(features.OLDEST if raised_at else level, seed)
        history = [node.commands[2].hex()]
        for number in range(entry_count):
            if number == raised_at:
                node.raise_level(level)
            else:
                node.apply(node.next_of(subject), elapsed_ns=node.one(*times))
            history += [
                node.commands[node.state.position.index].hex(),
                *node.rng.choices(steps, (7, 9, 3, 1))[0],
            ]
    return [*history, "checkpoint", "restart"]
