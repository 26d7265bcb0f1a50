"""The alarms for the pages Home, Alarms and Chart. All get a rule as the `Alarm` of gRPC, which the form sends back.

Invariant: for Home and Chart, all instances are examined at most once per REFRESH_S, however many pages ask. The
event loop can run other work after each slice of them. The answers come from this node's own state, so they need no
majority.
"""

from __future__ import annotations

import asyncio
import time
from typing import Annotated, Any, Final, Literal

from msgspec import Struct
from starlette.requests import Request

from appliance.alarms.wording import Wordings
from appliance.api.alarms.episodes import Episode
from appliance.api.alarms.listing import AlarmListing, ListedAlarm
from appliance.api.alarms.messages import alarm_message
from appliance.api.sorting import in_order
from appliance.names.globs import matcher
from appliance.node.standby import AnyNode
from appliance.node.yielding import yielding
from appliance.state.alarms.instances import AlarmInstance
from appliance.state.alarms.rules import Rule, rule_message
from appliance.state.alarms.series import Value
from appliance.state.alarms.texts import Wording, sentence
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.web.views.names import Name
from appliance.web.views.values import as_json_number, certain_silence, message_json
from raftberry.v1 import alarm_pb2

SHOWN_MAX: Final = 100
"""The most firing series that a response lists, for one alarm or for Home. The others are only counted."""
EPISODES_MAX: Final = 100
REFRESH_S: Final = 1.0
"""The least time between two scans of all instances. Open pages share the result."""

AlarmJson = Annotated[dict[str, Any], alarm_pb2.Alarm]
TargetJson = Annotated[dict[str, Any], alarm_pb2.AlarmTargetState]
Phase = Literal["bad", "was_bad", "recovering", "never_heard"]


class AlarmWording(Struct):
    """The owner's words for the series of a rule."""

    title: str
    """Empty for several series."""

    unit: str
    words: tuple[str, str] | None
    number_words: tuple[tuple[float, str], ...]
    limit: str
    """The limit as messages say it: a number with its unit, the word of a state, or a quoted text."""

    is_limit_a_number: bool


class FiringSeries(Struct):
    sensor: str
    metric: str
    wording: AlarmWording
    value: float | str | None
    """The newest value, if it is a number."""

    display_value: str
    since_ms: float
    phase: Phase
    """was_bad: the value is NaN, or between the limit and `until`. never_heard: the silent sensor has no readings."""

    muted: bool
    silence: Literal["offline", "silent"] | None
    silence_since_ms: float | None


class ShownAlarm(Struct):
    alarm: AlarmJson
    wording: AlarmWording
    watched_count: int
    pending_count: int
    muted_ms: float
    warning: str
    is_silent: bool
    is_blind: bool
    ringing_count: int
    ringing: list[FiringSeries]
    """The first SHOWN_MAX, by name."""

    muted_series: list[Annotated[dict[str, Any], alarm_pb2.MutedSeries]]


class AlarmsAnswer(Struct):
    alarms: list[ShownAlarm]
    targets: list[TargetJson]
    episodes: list[Annotated[dict[str, Any], alarm_pb2.AlarmEpisode]]
    may_mute: bool


class FiringAlarms(Struct):
    ringing_count: int
    ringing: list[tuple[AlarmJson, FiringSeries]]
    """The newest SHOWN_MAX."""

    targets: list[TargetJson]
    may_mute: bool


class AlarmIndex:
    """A cache of all alarm instances by their series, and of the firing ones, newest first."""

    def __init__(self, node: AnyNode) -> None:
        self.firing: list[AlarmInstance] = []
        self._node = node
        self._by_series: dict[Name, list[AlarmInstance]] = {}
        self._refreshed_s = -REFRESH_S
        self._lock = asyncio.Lock()

    async def refresh(self) -> None:
        """Rebuild the index from all alarm instances, unless it is younger than REFRESH_S."""
        async with self._lock:
            if time.monotonic() - self._refreshed_s < REFRESH_S:
                return
            by_series: dict[Name, list[AlarmInstance]] = {}
            firing: list[AlarmInstance] = []
            async for instance in yielding(list(self._node.state.alarms.instances.values())):
                by_series.setdefault(instance.key[1:], []).append(instance)
                if instance.is_firing:
                    firing.append(instance)
            newest_first = in_order((-instance.since_ns, instance.key, instance) for instance in firing)
            self.firing = [instance async for part in newest_first for _, _, instance in part]
            self._by_series = by_series
            self._refreshed_s = time.monotonic()

    def forget(self) -> None:
        """Make the next `refresh` rebuild the index, so that the next page shows a change at once."""
        self._refreshed_s = -REFRESH_S

    def of_series(self, name: Name) -> dict[str, Any]:
        """Return the alarm fields of a series' row, as keyword arguments.

        `alarm` is "ringing", "muted" or None. `silent_ms` is the shortest silence at which an alarm fires for its
        sensor.
        """
        sensor, metric = name
        states = {instance.state(self._node.elapsed_ns()) for instance in self._by_series.get(name, ())}
        silences = (instance.rule for instance in self._by_series.get((sensor, ""), ()))
        spans = [
            rule.for_ns for rule in silences if matcher(rule.metric)(metric) and rule.means_metric(metric)
        ]
        if spans and (series := self._node.state.find_series(*name)):
            availability = self._node.state.alarms.availability
            spans = [span_ns for span_ns in spans if not availability.is_announcement(series, span_ns)]
        return {
            "alarm": next((state for state in ("ringing", "muted") if state in states), None),
            "silent_ms": min(spans) // MILLISECOND_NS if spans else None,
            "thresholds": [rule.limit for rule in self._threshold_rules(name)],
        }

    def limits_of(self, name: Name) -> list[AlarmJson]:
        """Return the alarm rules, as JSON, that compare this series' numbers with a threshold. Its chart draws them."""
        return [message_json(alarm_message(rule)) for rule in self._threshold_rules(name)]

    def _threshold_rules(self, name: Name) -> list[Rule]:
        rules = (instance.rule for instance in self._by_series.get(name, ()))
        return [rule for rule in rules if not (rule.is_on_text or rule.is_on_count)]


async def firing_alarms(request: Request) -> FiringAlarms:
    """Answer GET /api/v1/ringing, which is also a part of Home."""
    node: AnyNode = request.app.state.node
    index: AlarmIndex = request.app.state.alarms
    await index.refresh()
    return FiringAlarms(
        ringing_count=len(index.firing),
        ringing=[
            (message_json(alarm_message(instance.rule)), await _firing_series(node, instance))
            async for instance in yielding(index.firing[:SHOWN_MAX])
        ],
        targets=[message_json(target) for target in AlarmListing(node.state, node.elapsed_ns()).targets()],
        may_mute=request.app.state.sessions.may_mute(request),
    )


class _PageListing(AlarmListing):
    """Words episodes without the times in UTC that notifications have. The page shows them in the reader's zone."""

    def _episode(self, events: Episode) -> alarm_pb2.AlarmEpisode:
        message = super()._episode(events)
        first, last = events[0], events[-1]
        wording = self._wordings.of_event(first)
        message.text = sentence(first, wording, with_time=False)
        if not (last.ringing or last.withdrawal):
            message.end_text = sentence(last, wording, with_time=False)
        return message


async def get_alarms(request: Request) -> AlarmsAnswer:
    """Answer GET /api/v1/alarms."""
    node: AnyNode = request.app.state.node
    listing = _PageListing(node.state, node.elapsed_ns(), silent=node.silence_warning)
    return AlarmsAnswer(
        alarms=[await _shown(node, listing, alarm) async for alarm in listing.alarms()],
        targets=[message_json(target) for target in listing.targets()],
        episodes=[message_json(episode) async for episode in listing.episodes(EPISODES_MAX)],
        may_mute=request.app.state.sessions.may_mute(request),
    )


async def _shown(node: AnyNode, listing: AlarmListing, listed: ListedAlarm) -> ShownAlarm:
    return ShownAlarm(
        alarm=message_json(alarm_message(listed.rule)),
        wording=_wording(listed.rule, listed.wording),
        watched_count=listed.watched_count,
        pending_count=listed.pending_count,
        muted_ms=listed.muted_ns / MILLISECOND_NS,
        warning=listed.warning,
        is_silent=listed.is_silent,
        is_blind=listed.is_blind,
        ringing_count=len(listed.firing),
        ringing=[
            await _firing_series(node, instance)
            async for instance in listing.still_firing(listed.firing[:SHOWN_MAX])
        ],
        muted_series=[
            message_json(series) async for series in listing.muted_series(listed.muted[:SHOWN_MAX])
        ],
    )


async def _firing_series(node: AnyNode, instance: AlarmInstance) -> FiringSeries:
    wording = Wordings(node.state).of_instance(instance)
    value = node.state.alarms.value_of(instance, node.elapsed_ns())
    silence = None if instance.rule.is_silence else await certain_silence(node, *instance.key[1:])
    return FiringSeries(
        *instance.key[1:],
        wording=_wording(instance.rule, wording),
        value=None if value is None or isinstance(value, str) else as_json_number(value),
        display_value="" if value is None else wording.of_value(value, instance.rule.limit),
        since_ms=instance.shown_since_unix_ns / MILLISECOND_NS,
        phase=_phase(instance, value),
        muted=instance.is_muted(node.elapsed_ns()),
        silence=("offline" if silence.cause == "offline" else "silent") if silence else None,
        silence_since_ms=silence.since_ns / MILLISECOND_NS if silence else None,
    )


def _wording(rule: Rule, wording: Wording) -> AlarmWording:
    word = wording.of_value(rule.text) if rule.is_on_text else wording.bad_word(rule_message(rule))
    return AlarmWording(
        wording.subject,
        wording.unit,
        wording.words,
        wording.number_words,
        limit=word or wording.of_number(rule.limit),
        is_limit_a_number=not word,
    )


def _phase(instance: AlarmInstance, value: Value | None) -> Phase:
    if instance.is_recovering:
        return "recovering"
    if instance.rule.is_silence:
        return "never_heard" if instance.is_never_seen else "bad"
    if instance.rule.is_on_text or isinstance(value, str):
        return "bad"
    return "bad" if value is not None and instance.rule.is_bad(value, was_bad=False) else "was_bad"
