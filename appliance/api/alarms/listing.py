"""The response to ListAlarms, for the API and the dashboard: alarms, targets and history, with display names.

Invariant: a listing yields to the event loop, so an alarm that changes meanwhile is shown as it was at some
moment of the listing. Loop thread only.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final, NamedTuple

from appliance.alarms.blind_spots import (
    BlindSpots,
    awaits_first_window,
    certain_cause,
    is_written_ahead,
    unmade_roll_up,
)
from appliance.alarms.wording import Wordings
from appliance.api.alarms.episodes import Episode, episodes_of, is_beginning
from appliance.api.alarms.messages import alarm_message
from appliance.node.status.device_problems import outdated_alarms
from appliance.node.yielding import yielding
from appliance.state import StateMachine
from appliance.state.alarms.events import GIVEN_UP, OPEN, SENT, Notice, is_repetition, key_of_event
from appliance.state.alarms.instances import AlarmInstance
from appliance.state.alarms.rules import Rule, rule_message
from appliance.state.alarms.texts import WITHDRAWN, Wording, sentence
from appliance.state.alarms.urls import shown
from raftberry.internal.v1 import command_pb2
from raftberry.v1 import alarm_pb2

MayRead = Callable[[str, str], bool] | None

WORDING_SAMPLE_MAX: Final = 25
"""The most series of an alarm that are compared to find a wording that fits all."""

_OUTCOMES: Final = {
    OPEN: alarm_pb2.AlarmNotice.OUTCOME_WAITING,
    SENT: alarm_pb2.AlarmNotice.OUTCOME_SENT,
    GIVEN_UP: alarm_pb2.AlarmNotice.OUTCOME_GIVEN_UP,
}
_WORST_LAST: Final = (SENT, OPEN, GIVEN_UP)
"""The outcomes of notifications, from best to worst. An episode shows the worst one for each target."""


class ListedAlarm(NamedTuple):
    """An alarm rule with the instances that the caller may read."""

    rule: Rule
    wording: Wording
    """The display words that fit all of its series. They have a subject only if there is just one series."""
    watched_count: int
    pending_count: int
    """The number of instances whose condition holds, but not yet for long enough to fire."""
    muted_ns: int
    """The remaining time for which the whole alarm is muted."""
    warning: str
    is_silent: bool
    """Whether the sensor of one of its series has died."""
    is_blind: bool
    """Whether it certainly cannot fire for one of its series."""
    firing: list[AlarmInstance]
    """The firing instances, sorted by name."""
    muted: list[AlarmInstance]
    """The other instances that have a timed mute of their own, sorted by name."""


class AlarmListing:
    """One listing. It shows only the series that `may_read` allows; None allows all, and the targets too."""

    def __init__(
        self,
        state: StateMachine,
        elapsed_ns: int,
        may_read: MayRead = None,
        silent: Callable[[list[AlarmInstance]], Awaitable[str]] | None = None,
    ) -> None:
        self._silent = silent
        self._state = state
        self._alarms = state.alarms
        self._wordings = Wordings(state)
        self._elapsed_ns = elapsed_ns
        self._may_read = may_read

    async def answer(self, request: alarm_pb2.ListAlarmsRequest) -> alarm_pb2.ListAlarmsResponse:
        """Build the ListAlarms response. The caller fills in index and term."""
        is_limited = self._may_read is not None
        response = alarm_pb2.ListAlarmsResponse(
            targets=() if is_limited else self.targets(), are_targets_hidden=is_limited
        )
        async for listed in self.alarms():
            response.alarms.append(await self._alarm_state(listed))
        if request.history:
            events = yielding(reversed(self._events()))
            response.history.extend([self._event(event) async for event in events if not event.edit])
        if request.episode_limit:
            response.episodes.extend([episode async for episode in self.episodes(request.episode_limit)])
        return response

    def _is_readable(self, sensor: str, metric: str) -> bool:
        return self._may_read is None or self._may_read(sensor, metric)

    def _events(self) -> list[command_pb2.AlarmEvent]:
        return [
            event
            for event in self._alarms.events.by_id.values()
            if self._is_readable(event.sensor, event.metric)
        ]

    async def episodes(self, limit: int) -> AsyncIterator[alarm_pb2.AlarmEpisode]:
        """Yield the latest `limit` episodes, newest first. An episode runs from an alarm's firing to its end."""
        async for events in yielding(reversed(episodes_of(self._events())[-limit:])):
            yield self._episode(events)

    async def alarms(self) -> AsyncIterator[ListedAlarm]:
        """Yield the alarms that the caller may see, sorted by name.

        The caller may see an alarm if it may read one of its series, or all that its globs can match.
        """
        states = dict(sorted(self._alarms.rules.items()))
        instances: dict[str, list[AlarmInstance]] = {name: [] for name in states}
        for (name, sensor, metric), instance in self._alarms.instances.items():
            if self._is_readable(sensor, metric):
                instances[name].append(instance)
        # A warning reveals that series exist, so only a reader of all series gets it.
        warnings = (
            {problem.subject: problem.text for problem in outdated_alarms(self._state)}
            | self._alarms.pattern_warnings()
            if self._may_read is None
            else {}
        )
        async for name, found in yielding(instances.items()):
            rule = states[name].rule
            if found or self._is_readable(rule.sensor, rule.metric):
                silent = await self._silent(found) if self._silent else ""
                warning = warnings.get(name) or await self._warning(rule, found, silent)
                yield ListedAlarm(
                    rule,
                    await self._common_wording(rule, found),
                    warning=warning,
                    is_blind=bool(warning) and await self._is_blind(found),
                    is_silent=bool(silent),
                    watched_count=len(found),
                    pending_count=sum(instance.is_bad and not instance.is_firing for instance in found),
                    muted_ns=max(0, states[name].muted_until_ns - self._elapsed_ns),
                    firing=sorted(
                        (instance for instance in found if instance.is_firing),
                        key=lambda instance: instance.key,
                    ),
                    muted=sorted(filter(self._is_muted_ahead, found), key=lambda instance: instance.key),
                )

    def _is_muted_ahead(self, instance: AlarmInstance) -> bool:
        return not instance.is_firing and instance.series_muted_until_ns > self._elapsed_ns

    async def muted_series(self, instances: list[AlarmInstance]) -> AsyncIterator[alarm_pb2.MutedSeries]:
        async for instance in yielding(instances):
            yield alarm_pb2.MutedSeries(
                sensor=instance.key[1],
                metric=instance.key[2],
                display_name=self._wordings.of_instance(instance).subject,
                muted_nano=max(0, instance.series_muted_until_ns - self._elapsed_ns),
            )

    async def _is_blind(self, instances: list[AlarmInstance]) -> bool:
        async for instance in yielding(instances):
            if certain_cause(self._state, instance.rule.name, instance.key[1:]):
                return True
        return False

    async def _warning(self, rule: Rule, instances: list[AlarmInstance], silent: str) -> str:
        """Return a warning that says why the alarm may never fire, or an empty string."""
        if not instances:
            if awaits_first_window(self._state, rule):
                return f"alarm {rule.name} waits for the first window of {rule.sensor}/{rule.metric}"
            kind = "text" if rule.is_on_text else "numbers"
            if rule.number is not None:
                kind = "text or numbers"
            said = (
                f"alarm {rule.name} watches nothing: no series of {kind} matches {rule.sensor}/{rule.metric}"
            )
            if unmade := unmade_roll_up(self._state, rule):
                return f"{said}, and {unmade}"
            if self._state.alarms.has_history:
                return f"{said}; imported readings older than a week do not count"
            return said
        spots = BlindSpots(self._state, rule, self._elapsed_ns)
        ahead = ""
        async for instance in yielding(instances):
            spots.examine(names := instance.key[1:])
            if not ahead and is_written_ahead(self._state, names):
                ahead = (
                    f"alarm {rule.name} ignores the readings of {'/'.join(names)} that are dated ahead, "
                    "also when their time comes"
                )
        blind = f"alarm {rule.name} {spots.warning}" if spots.warning else silent
        return "; ".join(filter(None, (ahead, blind)))

    async def _common_wording(self, rule: Rule, instances: list[AlarmInstance]) -> Wording:
        """Return the display words that fit all sampled instances, or neutral ones if they differ."""
        wordings = [
            self._wordings.of_instance(instance)
            async for instance in yielding(instances[:WORDING_SAMPLE_MAX])
        ]
        stored = rule_message(rule)
        if len({wording.of_condition(stored) for wording in wordings}) != 1:
            return Wording("")
        return wordings[0] if len(wordings) == 1 else wordings[0]._replace(subject="")

    async def still_firing(self, instances: list[AlarmInstance]) -> AsyncIterator[AlarmInstance]:
        """Yield the instances that still fire. Others may have ended while the listing yielded to the event loop."""
        async for instance in yielding(instances):
            if instance.is_firing and self._alarms.instances.get(instance.key) is instance:
                yield instance

    async def _alarm_state(self, listed: ListedAlarm) -> alarm_pb2.AlarmState:
        return alarm_pb2.AlarmState(
            alarm=alarm_message(listed.rule),
            watched_count=listed.watched_count,
            running_count=listed.pending_count,
            muted_nano=listed.muted_ns,
            warning=listed.warning,
            display_name=listed.wording.subject,
            display_condition=listed.wording.of_condition(rule_message(listed.rule)),
            ringing_count=len(listed.firing),
            ringing=[self._firing_message(instance) async for instance in self.still_firing(listed.firing)],
            muted_series=[series async for series in self.muted_series(listed.muted)],
        )

    def _firing_message(self, instance: AlarmInstance) -> alarm_pb2.RingingSeries:
        _, sensor, metric = instance.key
        wording = self._wordings.of_instance(instance)
        value = self._alarms.value_of(instance, self._elapsed_ns)
        message = alarm_pb2.RingingSeries(
            sensor=sensor,
            metric=metric,
            since_unix_nano=instance.shown_since_unix_ns,
            muted=instance.is_muted(self._elapsed_ns),
            recovering=instance.is_recovering,
            display_name=wording.subject,
            display_value="" if value is None else wording.of_value(value, instance.rule.limit),
        )
        if isinstance(value, str):
            message.text_value = value
        elif value is not None and (series := self._alarms.series_of(instance)) is not None:
            message.unit = series.unit
            if isinstance(value, int):
                message.int_value = value
            else:
                message.value = value
        return message

    def targets(self) -> list[alarm_pb2.AlarmTargetState]:
        """Return each notification target with its queue length and last failure. URLs are shown without secrets."""
        events = self._alarms.events
        waiting_counts = events.waiting_counts()
        last_failures = {
            notice.target: notice.failure
            for event in events.by_id.values()
            for notice in event.notices
            if notice.failure or notice.outcome == SENT
        }
        return [
            alarm_pb2.AlarmTargetState(
                name=name,
                kind=target.kind,
                address=shown(target.url),
                heartbeat_nano=target.heartbeat_ns,
                waiting_count=waiting_counts[name],
                no_node_problems=not target.wants_node_problems,
                failure=last_failures.get(name, ""),
            )
            for name, target in sorted(self._alarms.targets.items())
        ]

    def _event(self, event: command_pb2.AlarmEvent) -> alarm_pb2.AlarmEvent:
        return alarm_pb2.AlarmEvent(
            id=event.id,
            alarm=event.rule.name,
            sensor=event.sensor,
            metric=event.metric,
            ringing=event.ringing,
            reminder=event.reminder,
            escalation=event.escalation,
            text=sentence(event, self._wordings.of_event(event)),
            time_unix_nano=event.time_unix_nano,
            notices=map(self._notice_message, event.notices),
        )

    def _episode(self, events: Episode) -> alarm_pb2.AlarmEpisode:
        first, last = events[0], events[-1]
        wording = self._wordings.of_event(first)
        # The dict below keeps the last notification of each target, which this order makes the worst.
        notices = sorted(
            (notice for event in events for notice in event.notices),
            key=lambda notice: (notice.target, _WORST_LAST.index(notice.outcome), bool(notice.failure)),
        )
        message = alarm_pb2.AlarmEpisode(
            alarm=last.rule.name,
            sensor=first.sensor,
            metric=first.metric,
            display_name=wording.subject,
            began_unix_nano=first.time_unix_nano if is_beginning(first) else 0,
            bad_from_unix_nano=first.changed_time if is_beginning(first) else 0,
            text=sentence(first, wording),
            muted=any(event.muted for event in events),
            quiet=first.quiet,
            reminder_count=sum(1 + event.replaced_count for event in events if is_repetition(event)),
            mutes=(
                alarm_pb2.AlarmMute(
                    caller=mute.caller, time_unix_nano=mute.time_unix_nano, for_nano=mute.for_nano
                )
                for event in events
                for mute in event.mutes
            ),
            escalated_unix_nano=next((event.time_unix_nano for event in events if event.escalation), 0),
            notices=map(self._notice_message, {notice.target: notice for notice in notices}.values()),
        )
        if not last.ringing:
            message.ended_unix_nano = last.time_unix_nano
            message.good_from_unix_nano = last.changed_time
            message.end_text = WITHDRAWN if last.withdrawal else sentence(last, wording)
        elif self._still_fires(last):
            message.ringing = True
        else:
            message.ended_unix_nano = last.withdrawn_unix_nano
            message.end_text = WITHDRAWN
        return message

    def _still_fires(self, event: command_pb2.AlarmEvent) -> bool:
        """Return whether the episode whose last event is `event` is still firing."""
        key = key_of_event(event)
        if event.withdrawn_unix_nano or not self._alarms.events.is_latest(event):
            return False
        instance = self._alarms.instances.get(key)
        is_problem = bool(event.text)
        return is_problem or (instance is not None and instance.is_firing)

    def _notice_message(self, notice: Notice) -> alarm_pb2.AlarmNotice:
        # A failure may name the target's address.
        failure = notice.failure if self._may_read is None else ""
        return alarm_pb2.AlarmNotice(target=notice.target, outcome=_OUTCOMES[notice.outcome], failure=failure)
