"""Finds the stored series of an ignore rule, and proposes a rule for a sensor.

Invariant: a search yields to the event loop every few milliseconds. Loop thread.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, suppress
from enum import Enum, auto
from heapq import nlargest
from typing import Final

from msgspec import Struct, field

from appliance import limits
from appliance.devices.descriptions import Descriptions
from appliance.devices.regulars import BRIEF_NS, GONE_NS, is_described_by_owner
from appliance.errors import InvalidArgument, NotApplied
from appliance.host.wired.finding import PREFIX as WIRED_PREFIX
from appliance.names.families import MANY_IDS, family_of, filter_like
from appliance.names.roll_ups import rolled_from
from appliance.names.topic_filters import filter_levels
from appliance.node.standby import AnyNode
from appliance.node.yielding import yielding
from appliance.state import StateMachine
from appliance.state.descriptions.layer import EMPTY
from appliance.state.settings.ignore_rules import IgnoreRule
from appliance.times.time_slice import ITEMS_PER_STEP
from appliance.tsdb.encoding.series_keys import Names, SeriesKey, encoded_names_of, names_of
from appliance.tsdb.series.row import Series
from appliance.util.batched import batched

EXAMPLES_MAX: Final = 5
"""The number of sensors that a preview names as examples."""
FAMILY_SAMPLE_MAX: Final = 1_000
"""The number of series of a family from which a filter is proposed."""


class IgnoreCertainty(Enum):
    """How certain it is that ignored messages have written a series."""

    SURE = auto()
    OLDER = auto()
    """Its name is ignored, but it predates the flag `is_from_mqtt`, or is a roll-up that has outlived its series."""

    DOUBTFUL = auto()
    """It may come from a topic that is not ignored, or MQTT has not created it."""


class IgnoredSeriesMatches(Struct):
    """The series that a rule matches. Doubtful ones add no sensor."""

    counts: Counter[IgnoreCertainty] = field(default_factory=Counter)
    sensor_count: int = 0
    examples: list[str] = field(default_factory=list)
    families: set[bytes] = field(default_factory=set)
    owned: set[str] = field(default_factory=set)
    """The sensors that the owner has described, or watches with an alarm."""

    regular: Counter[str] = field(default_factory=Counter)
    """The number of readings of each sensor that is `owned` or sends regularly."""

    def likeliest(self, count: int) -> list[str]:
        """Return up to `count` regular sensors that are most likely the owner's: described or watched ones first.

        Ties are ordered by the number of readings.
        """
        return nlargest(count, self.regular, key=lambda each: (each in self.owned, self.regular[each]))


def key_slices(node: AnyNode, *, is_newest_first: bool = False) -> AsyncGenerator[list[SeriesKey], None]:
    """Yield the keys of all series in short lists, and yield to the event loop between them."""
    keys = node.state.series_keys(include_text=True)
    if is_newest_first:
        keys = reversed(list(keys))
    return yielding(batched(keys, ITEMS_PER_STEP))


def matching(
    state: StateMachine, rule: IgnoreRule, keys: list[SeriesKey]
) -> Iterator[tuple[Series, IgnoreCertainty]]:
    """Yield (series, certainty) for those of `keys` that `rule` may ignore. A roll-up goes by its source's name."""
    for key in keys:
        sensor, metric = names_of(key)
        source = sensor, rolled_from(metric)[0]
        feed = state.descriptions.feeds.topics.get(source, "")
        if not rule.may_ignore_series(*source, feed) or not (series := state.series_by_key(key)):
            continue
        written = series if source[1] == metric else state.find_series(*source)
        if _may_be_mqtt(sensor, written):
            is_ignored = rule.names_a_level and rule.ignores_series(*source, feed)
            yield series, _certainty_of_mqtt(state, written, feed) if is_ignored else IgnoreCertainty.DOUBTFUL


def deletable(
    state: StateMachine, rule: IgnoreRule, keys: list[SeriesKey], *, include_older: bool
) -> list[Series]:
    """Return those of `keys` that DeleteIgnoredSeries deletes."""
    wanted = (IgnoreCertainty.SURE, IgnoreCertainty.OLDER) if include_older else (IgnoreCertainty.SURE,)
    return [series for series, certainty in matching(state, rule, keys) if certainty in wanted]


def _certainty_of_mqtt(state: StateMachine, series: Series | None, feed: str) -> IgnoreCertainty:
    """Return how certain it is that MQTT writes this series.

    A series that predates the flag `is_from_mqtt` is certain only once its next message has given it a `feed`.
    """
    if series is None:
        return IgnoreCertainty.OLDER
    if series.series_ref < state.descriptions.feeds.first_ref:
        return IgnoreCertainty.SURE if feed else IgnoreCertainty.OLDER
    return IgnoreCertainty.SURE if series.is_from_mqtt else IgnoreCertainty.DOUBTFUL


def _may_be_mqtt(sensor: str, series: Series | None) -> bool:
    """Return whether MQTT may have written a series: it is of no wired sensor, and has no line-protocol origin."""
    return not sensor.startswith(WIRED_PREFIX) and not (series and series.packed_origins)


async def find_matches(node: AnyNode, rule: IgnoreRule) -> IgnoredSeriesMatches:
    """Count the stored series that an ignore rule matches, and find the sensors among them that seem to be wanted."""
    found = IgnoredSeriesMatches()
    recent_ns = 0
    with suppress(NotApplied):  # The clock is not set.
        recent_ns = node.wall_ns() - GONE_NS
    watched = _watched_sensors(node.state)
    seen: set[int] = set()
    previous = device = ""
    async for keys in key_slices(node):
        table = node.state.descriptions
        for series, certainty in matching(node.state, rule, keys):
            sensor, _ = names = series.names
            found.counts[certainty] += 1
            if certainty is not IgnoreCertainty.DOUBTFUL and hash(sensor) not in seen:
                seen.add(hash(sensor))
                found.families.add(family_of(sensor.encode(), b""))
                if len(found.examples) < EXAMPLES_MAX:
                    found.examples.append(sensor)
            # To describe each series of a sensor would take several times as long as the search.
            if sensor != previous or table.discovery.of_series(names) is not EMPTY:
                previous, device = sensor, Descriptions(node.state).describe(*names).device
            if sensor in watched or is_described_by_owner(table, device, names):
                found.owned.add(sensor)
            last_ns = series.last_time
            if sensor in found.owned or (last_ns > recent_ns and last_ns - series.first_time >= BRIEF_NS):
                found.regular[sensor] += series.reading_count
    found.sensor_count = len(seen)
    return found


def _watched_sensors(state: StateMachine) -> set[str]:
    """Return the sensors that alarms watch, except by alarms with more than MANY_IDS instances.

    So broad an alarm does not show that the owner cares about one sensor.
    """
    counts = Counter(alarm for alarm, _, _ in state.alarms.instances)
    return {sensor for alarm, sensor, _ in state.alarms.instances if counts[alarm] <= MANY_IDS}


async def propose_rule(node: AnyNode, sensor: str, rules: dict[str, IgnoreRule]) -> IgnoreRule:
    """Propose an MQTT ignore rule for `sensor` and the sensors whose names differ only in ids.

    The regular ones among them become exceptions. If the others seem to be the owner's own, the rule covers `sensor`
    alone. `rules` are the stored rules, whose exceptions are kept.
    """
    family = await _family_of(node, sensor)
    own = [node.state.find_series(*names) for names in family if names[0] == sensor]
    if not any(_may_be_mqtt(sensor, series) for series in own or [None]):
        raise InvalidArgument("sensor", "its readings do not come by MQTT, so no topic can be ignored")
    alone = f"{sensor}/#"
    topic_filter = filter_like(sensor, family)
    rule = rules.get(topic_filter, IgnoreRule(topic_filter))
    found = await find_matches(node, rule)
    if not topic_filter.startswith(f"{sensor}/"):
        if _are_slots(sensor, topic_filter, found):
            found.regular = Counter(found.owned)
        if _is_too_broad(sensor, rule, found, len({name for name, _ in family})):
            if _as_filter(sensor) != alone:
                raise InvalidArgument("sensor", "no filter matches it alone, because its name has + or #")
            rule = rules.get(alone, IgnoreRule(alone))
            found = await find_matches(node, rule)
    del found.regular[sensor]
    kept = found.likeliest(limits.MQTT_FILTERS_MAX - len(rule.exceptions))
    exceptions = dict.fromkeys(_as_filter(_without_room(each, rule.filter, sensor)) for each in kept)
    return IgnoreRule(rule.filter, tuple(exceptions)).with_exceptions_of(rule)


def _without_room(kept: str, topic_filter: str, ignored: str) -> str:
    """Strip a last level without digits from the sensor `kept`, like the room in `espresense/devices/phone/hall`.

    The exception then covers the device in every room. The level stays if the rest would also cover the sensor
    `ignored`.
    """
    device, _, last = kept.rpartition("/")
    has_id = device.count("/") >= topic_filter.count("/")
    is_word = not any(map(str.isdigit, last))
    return device if has_id and is_word and not f"{ignored}/".startswith(f"{device}/") else kept


def _are_slots(sensor: str, topic_filter: str, found: IgnoredSeriesMatches) -> bool:
    """Return whether the regular sensors are the numbered items of one long list, as the hours of a forecast are."""
    parent = sensor.rpartition("/")[0]
    return (
        topic_filter == f"{parent}/#"
        and len(found.regular) > MANY_IDS
        and all(f"{parent}/{slot}" in found.regular for slot in range(1, len(found.regular)))
    )


def _is_too_broad(sensor: str, rule: IgnoreRule, found: IgnoredSeriesMatches, family_size: int) -> bool:
    """Return whether an ignore rule would hit the owner's own sensors, and not only passing ones.

    It would if half of the matched sensors are regular, if the owner's are too many for exceptions, or if the sensor's
    family is small and other families match too.
    """
    other_regular_count = len(found.regular) - (sensor in found.regular)
    return (
        2 * other_regular_count >= max(found.sensor_count, 1)
        or len(found.owned) + len(rule.exceptions) > limits.MQTT_FILTERS_MAX
        or (family_size <= MANY_IDS and len(found.families) > 1)
    )


def _as_filter(sensor: str) -> str:
    return "/".join([*filter_levels(sensor), "#"])


async def _family_of(node: AnyNode, sensor: str) -> list[Names]:
    """Return about FAMILY_SAMPLE_MAX series at most whose sensors differ from `sensor` only in ids, or not at all."""
    wanted = family_of(sensor.encode(), b"")
    found: list[Names] = []
    async with aclosing(key_slices(node)) as slices:
        async for keys in slices:
            found += [names_of(key) for key in keys if family_of(encoded_names_of(key)[0], b"") == wanted]
            if len(found) >= FAMILY_SAMPLE_MAX:
                break
    return found
