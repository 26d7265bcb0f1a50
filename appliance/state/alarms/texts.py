"""The texts of alarm messages. Pure functions."""

from __future__ import annotations

import math
import struct
from collections.abc import Sequence
from typing import Final, NamedTuple

from appliance.limits import CLOCK_EARLIEST_UNIX_NANO
from appliance.names.roll_ups import ROLL_UP_DELAY_NS, rolled_from, usual_ns
from appliance.state.alarms.rules import END_AFTER_MIN_NS
from appliance.state.descriptions.layer import NumberWords, words_by_number
from appliance.times.nanoseconds import SECOND_NS
from appliance.times.text import format_time
from appliance.util.probe_errors import PROBES
from appliance.util.quoting import quoted
from appliance.util.units import duration_text
from raftberry.internal.v1 import command_pb2

_BYTE_UNITS: Final = (("TB", 1e12), ("GB", 1e9), ("MB", 1e6), ("kB", 1e3))
_DECIMALS: Final = {"%": 1, "hPa": 0, "W": 1, "V": 2, "A": 2, "kWh": 2, "m³": 2, "lx": 0, "ppm": 0, "dBm": 0}
"""The decimals of a value of 1 or more, by its unit, as web/static/format.js shows it."""

_PROBE_HINT: Final = (
    ". That value is what a probe sends when it fails. If this is a DS18B20, check its cable, "
    "and hide such values with a range correction"
)

LATE_FROM_NS: Final = 120 * SECOND_NS
"""The delay from which a message says when its event happened. A shorter one may be the wait for a shared request."""

WITHDRAWN: Final = "The alarm was deleted or changed"

Event = command_pb2.AlarmEvent
Rule = command_pb2.AlarmRule


class Newest(NamedTuple):
    """The newest value of a series beside a late event. age_ns: how much older than the event its reading is."""

    value: float | str
    age_ns: int
    is_same: bool
    """Whether the event's cause goes on, with the event's value."""


class Wording(NamedTuple):
    """The words for a series: its display name, its unit, and the words for its numbers if it is a state."""

    subject: str
    unit: str = ""
    words: tuple[str, str] | None = None
    number_words: NumberWords = ()
    device_class: str = ""
    newest: Newest | None = None

    @property
    def all_words(self) -> dict[float, str]:
        return words_by_number(self.words, self.number_words)

    @property
    def state_numbers(self) -> list[float]:
        """The numbers that the series is known to have, in rising order."""
        return list(self.all_words) if self.number_words else [0.0, 1.0]

    def of_value(self, value: float | str, *limits: float) -> str:
        """Format a value for a notification: as a state's label, a rounded number with its unit, or a quoted text."""
        if isinstance(value, str):
            return quoted(value)
        return self.all_words.get(value) or self.of_rounded(value, *limits)

    def of_rounded(self, number: float, *limits: float) -> str:
        """Format a number with the dashboard's digits, or with more if rounding would reach or cross a limit."""
        if self._is_many_bytes(number):
            return _bytes_text(_rounded(number, 3 - math.floor(math.log10(number)), limits))
        if isinstance(number, int) or not math.isfinite(number) or not number:
            return self.of_number(number)
        return self.of_number(_rounded(number, self._decimals(number), limits))

    def _is_many_bytes(self, number: float) -> bool:
        return self.unit == "B" and 1e3 <= number < 1e16

    def _decimals(self, number: float) -> int:
        is_near_absolute_zero = self.unit.endswith("K") and abs(number) < 1
        if (self.device_class == "temperature" and not is_near_absolute_zero) or self.unit in ("°C", "°F"):
            return 1
        whole_digits = math.floor(math.log10(abs(number))) + 1
        if self.unit not in _DECIMALS:
            return max(4 - whole_digits, 0)
        if abs(number) < 1:
            return 2 - whole_digits
        return (
            0 if self.unit == "%" and self.device_class in ("humidity", "battery") else _DECIMALS[self.unit]
        )

    def of_number(self, number: float) -> str:
        if self._is_many_bytes(number):
            return _bytes_text(number)
        text = str(number) if isinstance(number, int) else number_text(number)
        return f"{text} {self.unit}" if self.unit else text

    def bad_word(self, rule: Rule) -> str:
        """Return the label of the one state in which a threshold rule fires, such as `open`.

        Empty if there is no such one.
        """
        numbers = self.state_numbers
        if len(numbers) < 2:
            return ""
        if rule.condition == Rule.ABOVE and numbers[-2] <= rule.until <= rule.limit < numbers[-1]:
            return self.all_words.get(numbers[-1], "")
        if rule.condition == Rule.BELOW and numbers[0] < rule.limit <= rule.until <= numbers[1]:
            return self.all_words.get(numbers[0], "")
        return ""

    def of_condition(self, rule: Rule) -> str:
        """Return the condition of a rule without its times: `above -10 °C`, `is open`, `silent`."""
        if rule.condition == Rule.SILENT:
            return "silent"
        if rule.condition in (Rule.IS, Rule.IS_NOT):
            return f"{'is' if rule.condition == Rule.IS else 'is not'} {quoted(rule.text)}"
        if rule.condition == Rule.COUNTS_ABOVE:
            return f"counts above {self.of_number(rule.limit)} within {duration_text(rule.within_nano)}"
        if word := self.bad_word(rule):
            return f"is {word}"
        return f"{'above' if rule.condition == Rule.ABOVE else 'below'} {self.of_number(rule.limit)}"


def _rounded(number: float, decimals: int, limits: Sequence[float]) -> float:
    """Round a number to `decimals`, or to as many more as tell it from each limit."""
    while round(number, decimals) != number and any(
        round(limit, decimals) == round(number, decimals) for limit in limits
    ):
        decimals += 1
    return round(number, decimals)


def _bytes_text(number: float) -> str:
    unit, size = next((unit, size) for unit, size in _BYTE_UNITS if number >= size)
    return f"{number / size:.15g} {unit}"


def sentence(
    event: Event,
    wording: Wording | None = None,
    *,
    with_time: bool = True,
    withdrawn: str = WITHDRAWN.lower(),
) -> str:
    """Return a sentence about the event: `Freezer Temperature is -7.2 °C, above -10 °C for 10 min`.

    Without a wording, it has the stored names and the stored unit. with_time: a late event says when it happened.
    withdrawn: the words for an alarm that has lost its rule.
    """
    if event.text:
        return event.text
    wording = wording or Wording(f"{event.sensor} {event.metric}".rstrip(), event.unit)
    subject = wording.subject
    if event.deleted:
        return f"{subject} was deleted: the alarm is over"
    if event.withdrawal:
        return f"{subject}: {withdrawn}"
    if event.rule.condition == Rule.SILENT:
        return f"{subject} {_silence(event)}"
    when = _when(event) if with_time and _is_late(event) else ""
    if is_past(event) and not (wording.newest and wording.newest.is_same):
        return f"{subject} {_past(event, wording)}{when}{_newest(event, wording)}"
    say = {Rule.IS: _text, Rule.IS_NOT: _text, Rule.COUNTS_ABOVE: _count}.get(event.rule.condition, _value)
    return f"{subject} {say(event, wording)}{when}{_bad_again(event)}"


def is_past(event: Event) -> bool:
    """Return whether an event's value may have been outdated already when it was recorded, as in a backlog."""
    return event.past or (event.ringing and _is_late(event))


def _is_late(event: Event) -> bool:
    """Return whether an event's readings came too late for its time to tell theirs."""
    if event.reminder or event.delayed or event.changed_time < CLOCK_EARLIEST_UNIX_NANO:
        return False
    delay_ns = event.rule.for_nano if event.ringing else max(event.rule.for_nano, END_AFTER_MIN_NS)
    return event.time_unix_nano - event.changed_time - delay_ns >= LATE_FROM_NS + usual_age_ns(event)


def usual_age_ns(event: Event) -> int:
    """Return how old the readings of an event's series are on arrival. A roll-up's window has the time of its start."""
    width = rolled_from(event.metric)[1]
    return 0 if width is None else usual_ns(width) + ROLL_UP_DELAY_NS


def _when(event: Event) -> str:
    age = duration_text(event.time_unix_nano - event.changed_time)
    time = format_time(event.changed_time // SECOND_NS * SECOND_NS, separator=" ", suffix=" UTC")
    return f". It {'began' if event.ringing else 'ended'} {age} earlier, at {time}"


def _past(event: Event, wording: Wording) -> str:
    """Return the sentence after the subject for a past event."""
    rule = event.rule
    if not event.ringing:
        return "was good again"
    if rule.condition == Rule.COUNTS_ABOVE:
        return _count(event, wording)
    said = wording.of_condition(rule).removeprefix("is ")
    if (kind := event.WhichOneof("newest")) and not math.isnan(event.value):
        value = getattr(event, kind)
        # A value between the limit and `until` would contradict the condition.
        is_beyond = rule.condition in (Rule.IS, Rule.IS_NOT) or _is_beyond(rule, value)
        if is_beyond and (shown := wording.of_value(value, rule.limit, rule.until)) != said:
            said = f"{shown}, {said}"
    return f"was {said}{_duration(rule)}{_PROBE_HINT if is_probe_error(event, wording) else ''}"


def _is_beyond(rule: Rule, number: float) -> bool:
    return number > rule.limit if rule.condition == Rule.ABOVE else number < rule.limit


def _newest(event: Event, wording: Wording) -> str:
    if (newest := wording.newest) is None:
        return ""
    value = wording.of_value(newest.value, event.rule.limit, event.rule.until)
    is_old = newest.age_ns >= LATE_FROM_NS + usual_age_ns(event)
    age = f", and {duration_text(newest.age_ns)} old" if is_old else ""
    return f". The newest {'count' if event.rule.condition == Rule.COUNTS_ABOVE else 'value'} is {value}{age}"


def _bad_again(event: Event) -> str:
    if not event.bad_again_until:
        return ""
    return (
        f". It recurred within the next {duration_text(max(event.bad_again_until - event.changed_time, 0))}"
    )


def is_probe_error(event: Event, wording: Wording | None = None) -> bool:
    """Return whether an event's value is the error code of a DS18B20 probe, and implausible for this alarm."""
    unit = wording.unit if wording else event.unit
    probe = PROBES.get(unit or ("°C" if "temp" in event.metric.lower() else ""))
    if probe is None or event.deleted or event.rule.condition not in (Rule.ABOVE, Rule.BELOW):
        return False
    number, limit = event.value or event.integer_value, event.rule.limit
    if number == probe.reset:
        return bool(unit) and limit < probe.heat_limit_min
    return number == probe.lost or (probe.is_lost(number) and limit >= probe.lowest)


def _silence(event: Event) -> str:
    if not event.ringing:
        return "sends again"
    if event.reminder:
        return "still sends no valid reading"
    if event.silent_nano >= 2 * event.rule.for_nano > 0:
        return f"has sent no valid reading for {duration_text(event.silent_nano)}"
    return f"has sent no valid reading{_duration(event.rule)}"


def _count(event: Event, wording: Wording) -> str:
    rule = event.rule
    amount = (
        f"{wording.of_rounded(event.value, rule.limit, rule.until)} within {duration_text(rule.within_nano)}"
    )
    above = f"above {wording.of_number(rule.limit)}"
    if not event.ringing:
        return f"is back at {amount}"
    if event.value <= rule.limit:
        return f"counted {amount}: it was {above}, and is not back at {wording.of_number(rule.until)}"
    return (
        f"counted {amount}, still {above}"
        if event.reminder
        else f"counted {amount}, {above}{_duration(rule)}"
    )


def _text(event: Event, wording: Wording) -> str:
    """Return the sentence after the subject for an event of a text rule. Its value may be a number, NaN or unknown."""
    rule = event.rule
    kind = event.WhichOneof("newest")
    value = wording.of_value(getattr(event, kind)) if kind and not math.isnan(event.value) else ""
    text = quoted(rule.text)
    still = "still " if event.reminder else ""
    since = "" if event.reminder else _duration(rule)
    if rule.condition == Rule.IS:
        if event.ringing:
            return f"is {still}{text}{since}"
        return f"is {value}, no longer {text}" if value else f"is no longer {text}"
    if not event.ringing:
        return f"is back at {text}"
    return f"is {value}, {still}not {text}{since}" if value else f"is {still}not {text}{since}"


def _value(event: Event, wording: Wording) -> str:
    """Return the sentence after the subject for an event of a threshold rule, with value and limit.

    By now, the value may be NaN or lie between the limit and `until`.
    """
    rule = event.rule
    kind = event.WhichOneof("newest")
    number = getattr(event, kind) if kind else math.nan
    value = wording.of_value(number, rule.limit, rule.until)
    word = wording.bad_word(rule)
    if word and number in wording.state_numbers:
        if not event.ringing:
            return f"is {value} again"
        return f"is still {value}" if event.reminder else f"is {value}{_duration(rule)}"
    side = "above" if rule.condition == Rule.ABOVE else "below"
    beyond = f"{side} {wording.of_number(rule.limit)}"
    if math.isnan(number):
        return f"was {beyond}, and has no value now" if event.ringing else f"is no longer {beyond}"
    hint = _PROBE_HINT if is_probe_error(event, wording) else ""
    if event.ringing and _is_beyond(rule, number):
        if event.reminder:
            return f"is still {value}, {beyond}{hint}"
        return f"is {value}, {beyond}{_duration(rule)}{hint}"
    if hint:
        return f"reads {value}, but may still be {beyond}{hint}"
    if event.ringing:
        return f"is {value}: it was {beyond}, and is not back at {wording.of_number(rule.until)}"
    return f"is back at {value}"


def number_text(value: float) -> str:
    """Format a float with the fewest digits that give the same value as a float64 or a float32.

    A sensor of 32 bits sends 21.3, which arrives as 21.299999237060547.
    """
    if value.is_integer() and abs(value) < 1e15:
        return str(int(value))
    return next(
        (text for digits in range(1, 17) if _means(text := f"{value:.{digits}g}", value)), repr(value)
    )


def _means(text: str, value: float) -> bool:
    """Return whether a decimal text, parsed as a float64 or a float32, equals the value."""
    try:
        return value in (float(text), *struct.unpack("f", struct.pack("f", float(text))))
    except OverflowError:
        return False


def _duration(rule: Rule) -> str:
    return f" for {duration_text(rule.for_nano)}" if rule.for_nano else ""
