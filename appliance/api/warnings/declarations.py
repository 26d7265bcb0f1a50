"""Warns of a declaration of MQTT keys that mixes series, or leaves alarms or a forwarding behind. Loop thread."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from itertools import accumulate
from typing import Final, NamedTuple

from appliance.api.services.ignored_series import key_slices
from appliance.api.warnings.series import some_names
from appliance.names.globs import is_pattern, join_globs, matcher
from appliance.names.roll_ups import is_roll_up
from appliance.names.twins import DEVICE_MARK, without_device
from appliance.node.standby import AnyNode
from appliance.state import StateMachine
from appliance.state.descriptions.naming_keys import KEYS_METRIC, NamingKeys
from appliance.state.settings.topic_keys import TopicKeys, keys_for, plain_key
from appliance.tsdb.encoding.series_keys import Names
from appliance.util.shell import shell_command
from raftberry.v1.policy_pb2 import ChangeWarning

_POSITION: Final = re.compile(r"(?:\A|\.)\d+\.")
"""The index of an object in a list, within a metric."""

_SEPARATORS: Final = re.compile(f"{DEVICE_MARK}|[,/]")
"""These part the values that name a device, in a sensor."""


class _Affected(NamedTuple):
    """A series whose topic gets other keys. `keys` are those that name its devices and items now."""

    sensor: str
    metric: str
    topic: str
    keys: NamingKeys


async def declaration_warnings(node: AnyNode, wanted: TopicKeys) -> list[ChangeWarning]:
    declared = {_last_part(key) for key in wanted.names}
    first_sensors: dict[str, str] = {}
    series_counts: Counter[str] = Counter()
    mixed: dict[str, set[str]] = {}
    advice: dict[str, ChangeWarning] = {}
    async for series in _affected_series(node, wanted):
        topic, keys = series.topic, series.keys
        series_counts[topic] += 1
        has_devices = first_sensors.setdefault(topic, series.sensor) != series.sensor
        apart_by = (keys.of_devices if has_devices else set()) | (
            keys.of_items if series_counts[topic] > 1 else set()
        )
        lacking = {key for key in apart_by if _last_part(key) not in declared}
        # The keys are not known until the topic's next message, if an earlier release has made the twins.
        if lacking or (has_devices and not declared):
            mixed.setdefault(topic, set()).update(lacking)
        for code, subject, remedy in _left_behind(node.state, series, declared):
            text = f"{subject} {series.sensor}/{series.metric}, which may get a new name: {remedy}"
            advice.setdefault(subject, ChangeWarning(code=code, text=text))
    warnings = [advice[subject] for subject in sorted(advice)]
    return [_mixing_warning(mixed), *warnings] if mixed else warnings


async def _affected_series(node: AnyNode, wanted: TopicKeys) -> AsyncIterator[_Affected]:
    stored = dict(node.state.settings.topic_keys)
    after = stored | {wanted.filter: wanted}
    async for series_keys in key_slices(node):
        state = node.state
        for series in filter(None, map(state.series_by_key, series_keys)):
            sensor, metric = series.names
            if series.packed_origins or is_roll_up(metric):
                continue
            for topic in _possible_topics(state, series.names, is_from_mqtt=series.is_from_mqtt):
                before = keys_for(stored.values(), topic)
                if keys_for(after.values(), topic) is wanted and not (
                    before and before.names == wanted.names
                ):
                    keys = _keys_of(state, topic)
                    yield _Affected(sensor, metric, topic, _declared_keys(before, keys) if before else keys)
                    break


def _possible_topics(state: StateMachine, names: Names, *, is_from_mqtt: bool) -> list[str]:
    """Return the topics whose JSON may have given a series, the likeliest first."""
    sensor, metric = without_device(names[0]), names[1]
    if feed := state.descriptions.feeds.topics.get((sensor, metric)):
        return [feed]
    if not is_from_mqtt:
        return []
    # The devices of a gateway follow its topic, and a list's items by position begin with its last level.
    gateways = [
        parent
        for parent in accumulate(sensor.split("/")[:-1], "{}/{}".format)
        if _keys_of(state, parent).of_devices
    ]
    of_list = [f"{sensor}/{metric.partition('.')[0]}"] if _POSITION.search(metric) else []
    return [sensor, *of_list] if any(_keys_of(state, sensor)) else [*reversed(gateways), sensor, *of_list]


def _keys_of(state: StateMachine, topic: str) -> NamingKeys:
    return NamingKeys.of(state.descriptions.assignments.get((topic, KEYS_METRIC)))


def _declared_keys(declaration: TopicKeys, seen: NamingKeys) -> NamingKeys:
    """Return the keys of a stored declaration, as those of items if they have named any, or else of devices."""
    of_items = frozenset(key for key in declaration.names if _last_part(key) in seen.of_items)
    return NamingKeys(frozenset(declaration.names) - of_items, of_items)


def _last_part(key: str) -> str:
    return plain_key(key.rpartition(".")[2])


def _mixing_warning(mixed: dict[str, set[str]]) -> ChangeWarning:
    keys = sorted(set().union(*mixed.values())) or ["KEY"]
    options = shell_command("", options=[word for key in keys for word in ("--name", key)])
    return ChangeWarning(
        code="series_mixed",
        text=f"devices or items that have series of their own may share one from now on, at {some_names(mixed)}. "
        f"To keep them apart, add `{options}`",
    )


def _left_behind(
    state: StateMachine, series: _Affected, declared: set[str]
) -> Iterator[tuple[str, str, str]]:
    """Yield the code, the subject and the remedy for each alarm and forwarding that may miss a series' new name."""
    item_keys = set(map(_last_part, series.keys.of_items))
    is_renamed_item = bool(item_keys - declared) or bool(declared and _POSITION.search(series.metric))
    names_devices = bool(declared - item_keys)
    for rule in (alarm.rule for alarm in state.alarms.rules_watching(series.sensor, series.metric)):
        subject = f"alarm {rule.name} watches"
        if is_renamed_item and rule.metric != "*":
            yield (
                "alarms_unwatched",
                subject,
                "set the alarm again when `raftberry series list` shows that name",
            )
        elif glob := _wider_glob(rule.sensor, series, names_devices=names_devices):
            command = shell_command("raftberry alarm set", rule.name, join_globs(glob, rule.metric))
            yield "alarms_unwatched", subject, f"`{command}` watches that name"
    for receiver in state.settings.forwarding.receivers.values():
        if not receiver.gets(series.sensor, series.metric):
            continue
        options = ["--metric", "*"] if is_renamed_item and receiver.metric != "*" else []
        if glob := _wider_glob(receiver.sensor, series, names_devices=names_devices):
            options += ["--sensor", glob]
        if options:
            remedy = f"type its `auto-forward on` again, with `{shell_command('', options=options)}`"
            yield "forwarding_left", f"auto-forward {receiver.name} sends", remedy


def _wider_glob(glob: str, series: _Affected, *, names_devices: bool) -> str:
    """Return the glob of sensors that takes the place of one which may miss a series' new sensor, or else ""."""
    is_matched = matcher(glob)
    if not names_devices:
        return "" if is_matched(series.topic) else series.topic
    parts = list(filter(None, _SEPARATORS.split(series.sensor.removeprefix(series.topic))))
    # The value of a declared key that the sensor does not show yet may be anything.
    if is_matched("/".join([series.topic, *parts, "\0"])):
        return ""
    if is_pattern(glob) or is_matched(series.topic):
        return f"{glob.removesuffix('*')}*"
    return "*".join([series.topic, *parts, ""])
