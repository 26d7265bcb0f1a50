"""Lists the alarms that ring, for the first page, and all alarms for the page Alarms. Lets operators mute them.

Invariant: all instances are examined at most once per LOOK_AGAIN_S, however many pages ask. The event loop can run
other work after each slice of them. The answer comes from this node's own state, so it needs no majority.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable
from typing import Any, Final, cast

from google.protobuf.json_format import MessageToDict
from msgspec import Struct
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from appliance.api.alarms.listing import AlarmListing, last_failures
from appliance.errors import InvalidArgument
from appliance.limits import ALARM_TIME_MAX_NS
from appliance.names.globs import matcher
from appliance.node.alarms.wording import Wordings
from appliance.state.alarms.instances import AlarmInstance
from appliance.state.alarms.operations import mute_alarm
from appliance.state.alarms.rules import Rule, rule_message
from appliance.state.alarms.series import Value
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from appliance.util.quoting import quoted
from appliance.web.interfaces import WebNode
from appliance.web.logins.sessions import BODY_BYTES_MAX, Sessions
from appliance.web.views.names import Name
from appliance.web.views.sliced import ROWS_AT_ONCE, in_order, slices
from appliance.web.views.values import as_json_number
from raftberry.v1 import alarm_pb2

SHOWN_MAX: Final = 100
EPISODES_MAX: Final = 100
LOOK_AGAIN_S: Final = 1.0
MUTE_WITHIN_NS: Final = 10_000_000_000
UNMUTE: Final = -1


class AlarmLimit(Struct):
    alarm: str
    condition: str
    limit: float


class RingingAlarm(Struct):
    alarm: str
    sensor: str
    metric: str
    value: float | str | None
    value_text: str | None
    title: str
    unit: str
    words: tuple[str, str] | None
    bad_word: str | None
    condition: str
    limit: float | None
    limit_text: str | None
    text: str
    since_ms: float
    phase: str
    muted: bool


class Alarms:
    """The alarms that ring at one moment, and how long each sensor may be silent."""

    def __init__(self, node: WebNode) -> None:
        self._node = node
        self._ringing: list[AlarmInstance] = []
        self._by_series: dict[Name, str] = {}
        self._silences: dict[str, list[Rule]] = {}
        self._limits: dict[Name, list[AlarmInstance]] = {}
        self._looked_s = -LOOK_AGAIN_S
        self._lock = asyncio.Lock()

    @property
    def count(self) -> int:
        return len(self._ringing)

    async def look(self) -> None:
        """Examine all instances, unless this was done within LOOK_AGAIN_S."""
        async with self._lock:
            if time.monotonic() - self._looked_s >= LOOK_AGAIN_S:
                await self._look()

    def forget(self) -> None:
        """Discard the result of `look`, so that the next page shows a change at once."""
        self._looked_s = -LOOK_AGAIN_S

    async def _look(self) -> None:
        elapsed_ns = self._node.elapsed_ns()
        instances = list(self._node.state.alarms.instances.values())
        ringing: list[AlarmInstance] = []
        by_series: dict[Name, str] = {}
        silences: dict[str, list[Rule]] = {}
        limits: dict[Name, list[AlarmInstance]] = {}
        async for part in slices(instances):
            for instance in part:
                _, sensor, metric = instance.key
                if instance.rule.is_silence:
                    silences.setdefault(sensor, []).append(instance.rule)
                elif not instance.rule.is_on_text:
                    limits.setdefault((sensor, metric), []).append(instance)
                if instance.is_ringing:
                    ringing.append(instance)
                    # An alarm that rings takes precedence over a muted one.
                    if by_series.get((sensor, metric)) != "ringing":
                        by_series[sensor, metric] = instance.state(elapsed_ns)
        newest_first = in_order((-instance.since_ns, instance.key, instance) for instance in ringing)
        self._ringing = [instance async for part in newest_first for _, _, instance in part]
        self._by_series = by_series
        self._silences = silences
        self._limits = limits
        self._looked_s = time.monotonic()

    def failing_targets(self) -> list[str]:
        """Return the targets whose last message failed."""
        alarms = self._node.state.alarms
        failures = last_failures(alarms.events.by_id.values())
        return sorted(name for name in alarms.targets if failures.get(name))

    def of_series(self, name: Name) -> dict[str, Any]:
        """Return the state of a series.

        `alarm` is "ringing", "muted" or None. `silent_ms` is how long the sensor may be silent, or None.
        """
        sensor, metric = name
        spans = [rule.for_ns for rule in self._silences.get(sensor, ()) if _means(rule, metric)]
        return {
            "alarm": self._by_series.get(name),
            "silent_ms": min(spans) // MILLISECOND_NS if spans else None,
        }

    def limits_of(self, name: Name) -> list[AlarmLimit]:
        """Return the condition and the limit of each alarm that watches numbers of the series."""
        return [
            AlarmLimit(instance.key[0], instance.rule.condition.name.lower(), instance.rule.limit)
            for instance in self._limits.get(name, ())
        ]

    async def shown(self) -> list[RingingAlarm]:
        """Return the alarms that ring, the newest first."""
        elapsed_ns = self._node.elapsed_ns()
        return [
            self._describe(instance, elapsed_ns)
            async for part in slices(self._ringing[:SHOWN_MAX], ROWS_AT_ONCE)
            for instance in part
        ]

    def _describe(self, instance: AlarmInstance, elapsed_ns: int) -> RingingAlarm:
        alarm, sensor, metric = instance.key
        rule = instance.rule
        alarms = self._node.state.alarms
        wording = Wordings(self._node.state).of_instance(instance)
        value = alarms.value_of(instance)
        return RingingAlarm(
            alarm=alarm,
            sensor=sensor,
            metric=metric,
            value=None if value is None or isinstance(value, str) else as_json_number(value),
            value_text=quoted(value) if isinstance(value, str) else None,
            title=wording.subject,
            unit=wording.unit,
            words=wording.words,
            bad_word=wording.bad_word(rule_message(rule)) or None,
            condition=rule.condition.name.lower(),
            limit=None if rule.is_silence or rule.is_on_text else rule.limit,
            limit_text=quoted(rule.text) if rule.is_on_text else None,
            text=wording.of_condition(rule_message(rule)),
            since_ms=instance.shown_since_unix_ns / MILLISECOND_NS,
            phase=_phase(instance, value),
            muted=instance.is_muted(elapsed_ns),
        )


def _phase(instance: AlarmInstance, value: Value | None) -> str:
    """Return what is true of a ringing alarm now.

    bad: its condition holds. was_bad: the value is NaN, or between the limit and `until`. recovering: it is good, but
    not for long enough. never_heard: the silent sensor has no readings.
    """
    if instance.is_recovering:
        return "recovering"
    if instance.rule.is_silence:
        return "never_heard" if instance.is_never_heard else "bad"
    if instance.rule.is_on_text or isinstance(value, str):
        return "bad"
    return "bad" if value is not None and instance.rule.is_bad(value, was_bad=False) else "was_bad"


def _means(rule: Rule, metric: str) -> bool:
    matches: Callable[[str], object] = matcher(rule.metric)
    return bool(matches(metric)) and rule.means_metric(metric)


async def get_alarms(request: Request) -> Response:
    """Answer GET /api/v1/alarms: the answer of ListAlarms as JSON, from this node's own state.

    It has the newest EPISODES_MAX episodes, and of each alarm the first SHOWN_MAX series that ring. `may_mute`
    says whether the caller may mute them.
    """
    node: WebNode = request.app.state.node
    listing = AlarmListing(node.state, node.elapsed_ns(), None, ringing_limit=SHOWN_MAX)
    answer = await listing.answer(alarm_pb2.ListAlarmsRequest(episode_limit=EPISODES_MAX))
    found: dict[str, list[dict[str, Any]]] = {}
    for field, at_once in (("alarms", 1), ("targets", ROWS_AT_ONCE), ("episodes", ROWS_AT_ONCE)):
        found[field] = [
            MessageToDict(one, always_print_fields_with_no_presence=True, preserving_proto_field_name=True)
            async for part in slices(getattr(answer, field), at_once)
            for one in part
        ]
    return JSONResponse({**found, "may_mute": request.app.state.sessions.is_operator(request)})


async def post_mute(request: Request) -> Response:
    """Answer POST /api/v1/alarms/mute, for operators. The body is {"alarm", "sensor", "metric", "seconds"}.

    With 0 seconds the alarm is muted until it is over. With -1 it is no longer muted.
    """
    sessions: Sessions = request.app.state.sessions
    sessions.caller(request).check_operator("muting an alarm")
    # An HTML form of another site cannot send this type. For a script of another site, the browser asks this
    # port first.
    if request.headers.get("content-type", "").partition(";")[0].strip().lower() != "application/json":
        return JSONResponse({"error": "the body must be application/json"}, 415)
    body = b""
    async for part in request.stream():
        body += part
        if len(body) > BODY_BYTES_MAX:
            return JSONResponse({"error": f"the body has more than {BODY_BYTES_MAX} bytes"}, 413)
    asked = _object(body)
    alarm, sensor, metric = (_text(asked, field) for field in ("alarm", "sensor", "metric"))
    if not alarm or not sensor:
        raise InvalidArgument("sensor" if alarm else "alarm", "is missing")
    seconds = asked.get("seconds")
    if type(seconds) is not int or not UNMUTE <= seconds <= ALARM_TIME_MAX_NS // SECOND_NS:
        raise InvalidArgument(
            "seconds", "is a whole number: up to 30 days, 0 until the alarm is over, -1 to unmute"
        )
    node: WebNode = request.app.state.node
    operation = mute_alarm(
        alarm, sensor=sensor, metric=metric, for_ns=max(seconds, 0) * SECOND_NS, unmute=seconds == UNMUTE
    )
    await node.write(operation, deadline_ns=time.monotonic_ns() + MUTE_WITHIN_NS)
    request.app.state.alarms.forget()
    return JSONResponse({})


def _object(body: bytes) -> dict[str, object]:
    try:
        found = json.loads(body)
    except (ValueError, RecursionError):
        found = None
    if not isinstance(found, dict):
        raise InvalidArgument("body", "is not a JSON object")
    return cast("dict[str, object]", found)


def _text(asked: dict[str, object], field: str) -> str:
    text = asked.get(field, "")
    # JSON allows half of a surrogate pair, but it cannot be encoded as text.
    if not isinstance(text, str) or any("\ud800" <= char <= "\udfff" for char in text):
        raise InvalidArgument(field, "is not a name")
    return text
