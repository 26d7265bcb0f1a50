"""Random histories of a cluster that began at the first feature level and was upgraded to that of a release."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from msgspec.structs import replace

from appliance import features
from appliance.state.alarms import operations as alarms
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.corrections import add_correction, delete_correction
from appliance.state.descriptions.layer import Layer
from appliance.state.operations import (
    delete_key,
    delete_listed_series,
    encode_command,
    expire_keys,
    put_key,
    raise_feature_level,
)
from appliance.state.settings import operations as settings
from appliance.times.nanoseconds import DAY_NS, TIME_MAX
from appliance.tsdb.encoding.series_keys import key_of
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.settings_pb2 import BrokerSwitches, ServingNode
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import LEADER, MINUTE, PHONE, SECOND
from tests.state.broker import changes as broker
from tests.state.corrections.changes import continues, convert, new_meter, strike, within
from tests.state.descriptions.changes import discover, own, own_device
from tests.state.fakes import NOW, Cluster, write
from tests.state.random_operations import OPTIONS, random_operation
from tests.state.releases.replay import STEPS
from tests.state.releases.subjects import SUBJECTS, Writer
from tests.state.releases.subjects_19 import SUBJECTS_19
from tests.state.releases.subjects_20 import SUBJECTS_20

ADDED_SUBJECTS = {features.V0_9: SUBJECTS_19, features.V0_10: SUBJECTS_20}

RULES = [
    Rule("high", "*", "m", Condition.ABOVE, 5.0, 3.0),
    Rule("low", "[ab]", "?", Condition.BELOW, 2.0, 4.0, MINUTE),
    Rule("silent", "*", "m", Condition.SILENT, for_ns=2 * MINUTE),
    Rule("open", "*", "m", Condition.IS, text="open"),
    Rule("high", "*", "m", Condition.ABOVE, 5.0, 3.0, repeat_ns=MINUTE),
    Rule("tap", "*", "m", Condition.COUNTS_ABOVE, 6.0, 6.0, within_ns=10 * MINUTE),
]
FIRST_KINDS = ("put", "delete", "expire", "create_token", "revoke_token")
"""Those of `_changes` that 0.8.0 proposes before the first raise."""


def subjects_of(level: int) -> dict[str, Callable]:
    """Return the subjects that the release with this level records."""
    return SUBJECTS | _added_until(level)


def _added_until(level: int) -> dict[str, Callable]:
    return {
        name: one for since, added in ADDED_SUBJECTS.items() if since <= level for name, one in added.items()
    }


def random_history(level: int, seed: int, *, entry_count: int = 150) -> list[str]:
    """Return steps for `replay`. With an odd seed, the cluster stays at the first level for long.

    It reaches a later level than `features.OLDEST` through that one.
    """
    rng = Random(seed)
    raised_at = rng.randrange(25 if seed % 2 else 5)
    raises = {raised_at: features.OLDEST}
    if level > features.OLDEST:
        raises[raised_at + entry_count // 5] = level
    return _history(rng, seed, raises, entry_count)


def new_cluster_history(level: int, seed: int) -> list[str]:
    """Return steps for `replay`, of a cluster whose first entry raises it to `level`.

    They need no rule of an earlier level, so they can be replayed whole when those rules are gone.
    """
    return _history(Random(seed), seed, {0: level}, entry_count=150)


def _history(rng: Random, seed: int, raises: dict[int, int], entry_count: int) -> list[str]:
    """raises: the new levels, by the numbers of their entries."""
    node = Writer(features.FIRST, seed, OPTIONS)
    history = []
    for number in range(entry_count):
        if number in raises:
            node.raise_level(raises[number])
        else:
            operations = [_proposed(rng, node) for _ in range(rng.randint(1, 3))]
            node.apply(*operations, elapsed_ns=rng.choice([0, SECOND, SECOND, MINUTE]))
        history += [
            node.commands[node.state.position.index].hex(),
            *rng.sample(STEPS, rng.choice([0, 0, 0, 1, 2])),
        ]
    return [*history, "look"]


def _proposed(rng: Random, node: Writer) -> Operation:
    if (added := _added_until(node.state.feature_level)) and rng.random() < 0.4:
        return node.next_of(rng.choice(list(added.values())))
    is_first = node.state.feature_level == features.FIRST
    if rng.random() < (0.8 if is_first else 0.35):
        operation = random_operation(rng, node)
        # After a drop into the last window of time, the releases fail at their next checkpoint.
        for drop in operation.drop_readings.series:
            drop.before_unix_nano = min(drop.before_unix_nano, TIME_MAX - DAY_NS)
    elif rng.random() < 0.4:
        operation = _present_readings(rng, node)
    else:
        changes = _changes(rng, node)
        operation = rng.choice(
            [one for one in changes if not is_first or one.WhichOneof("kind") in FIRST_KINDS]
        )
    return operation


def after_upgrade(history: list[str], store: dict, level: int) -> list[str]:
    """Return an older release's history with a raise to `level` right after the entries that its store holds."""
    commands = [step for step in history if step not in STEPS]
    held_count = store["index"] - 1
    raised = encode_command(
        [raise_feature_level(level, NOW)], time_unix_nano=NOW + DAY_NS // 24, elapsed_nano=0
    ).hex()
    later = commands[held_count : held_count + 25]
    return [*commands[:held_count], raised, "look", *later, "checkpoint", "compact", "restart", "look"]


def _present_readings(rng: Random, node: Cluster) -> Operation:
    """Return a write that alarms judge. Some of its readings are late, or of the future."""
    times = [
        node.unix_ns + rng.choice([0, 1, 2, 3, -MINUTE, 10 * MINUTE]) for _ in range(rng.choice([1, 1, 4]))
    ]
    values = rng.choices([0.0, 3.5, 4.5, 9.0, 20.0, float("nan")], k=len(times))
    if node.state.feature_level > features.FIRST and rng.random() < 0.3:
        texts = ["open", "shut", "a text that is stored apart"]
        return write_batch(
            node.state, [Reading(rng.choice("ab"), "m", time, rng.choice(texts)) for time in times]
        )
    return write(times, values, rng.choice("abc"))


def _changes(rng: Random, node: Cluster) -> list[Operation]:
    """Return operations on everything but readings."""
    state, now = node.state, node.unix_ns
    key, sensor, number = rng.choice("kl"), rng.choice("abc"), rng.randint(1, 3)
    rule = rng.choice(RULES)
    due = state.alarms.schedule.review(state.elapsed_ns, silences_from_ns=0).due
    event = state.alarms.events.last_id, PHONE.name
    correction = rng.choice(
        [
            strike(sensor, now - MINUTE, now + MINUTE),
            within(sensor, 1, 10),
            convert(sensor, 0.5, 1),
            new_meter(sensor, now),
            continues(sensor, "c", now),
        ]
    )
    mqtt = [
        *broker.one_of_each(),
        broker.end(number),
        broker.clear("a/b"),
        broker.dequeue(3),
        broker.no_will("c1"),
    ]
    change_broker = {"epoch": state.settings.epoch, "sequence": state.broker.sequence + 1, "writer": 5}
    return [
        put_key(key, b"v", ttl_seconds=rng.choice([0, 30]), if_mod_revision=rng.choice([None, None, 0])),
        delete_key(key, producer_id="p", sequence=number),
        expire_keys(state.due_expirations()),
        Operation(create_token={"name": key, "hash": key.encode() * 32, "write": [sensor]}),
        Operation(revoke_token={"name": key}),
        alarms.set_alarm_target(PHONE),
        *[alarms.set_alarm(replace(rule, sensor=rng.choice([rule.sensor, rule.sensor, sensor])))] * 3,
        *[alarms.turn_alarms(due, LEADER)] * (20 if due else 1),
        rng.choice(
            [
                alarms.delete_alarm(rule.name),
                *(alarms.mute_alarm(rule.name, for_ns=n * MINUTE) for n in (0, 2)),
            ]
        ),
        rng.choice([alarms.take_notices([event], 8), alarms.close_notices([event])]),
        settings.set_broker(BrokerSwitches(is_on=True)),
        settings.name_serving(ServingNode(member_id=7, boot_count=1, epoch=state.settings.epoch + 1)),
        *[Operation(change_broker=change_broker | {"changes": rng.choices(mqtt, k=6)})] * 2,
        own([(sensor, "m")], Layer(name=key, unit=key), replace=number > 1),
        rng.choice([own_device("d", Layer(room=key)), discover(key, {(sensor, "m"): Layer(device="d")})]),
        delete_listed_series([key_of(sensor, rng.choice("mx"))]),
        *[add_correction(correction)] * 2,
        delete_correction(number),
    ]
