"""The texts of alarm messages. Pure functions."""

from __future__ import annotations

import itertools
import math
import struct
from typing import Final, NamedTuple

from appliance.limits import CLOCK_EARLIEST_UNIX_NANO
from appliance.state.alarms.rules import END_AFTER_MIN_NS
from appliance.state.descriptions.layer import NumberWords, words_by_number
from appliance.times.nanoseconds import SECOND_NS
from appliance.times.text import format_time
from appliance.util.probe_errors import PROBES
from appliance.util.quoting import quoted
from raftberry.internal.v1 import command_pb2

_UNITS: Final = (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1))
_BYTE_UNITS: Final = (("TB", 1e12), ("GB", 1e9), ("MB", 1e6), ("kB", 1e3))
_DECIMALS: Final = {"%": 1, "hPa": 0, "W": 1, "V": 2, "A": 2, "kWh": 2, "m³": 2, "lx": 0, "ppm": 0, "dBm": 0}
"""The decimals of a value of 1 or more, by its unit, as web/static/format.js shows it."""

_PROBE_HINT: Final = (
    ". That value is what a probe sends when it fails. If this is a DS18B20, check its cable, "
    "and hide such values with a range correction"
)

LATE_FROM_NS: Final = 120 * SECOND_NS
"""The delay from which a message says when its event happened. A shorter one may be the wait for a shared request."""

WITHDRAWN: Final = "The alarm was deleted or set anew"

Event = command_pb2.AlarmEvent
Rule = command_pb2.AlarmRule


class Wording(NamedTuple):
    """The words for a series: its display name, its unit, and the words for its numbers if it is a state."""

    subject: str
    unit: str = ""
    words: tuple[str, str] | None = None
    number_words: NumberWords = ()
    device_class: str = ""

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
        if isinstance(number, int) or not math.isfinite(number) or not number:
            return self.of_number(number)
        candidates = (round(number, decimals) for decimals in itertools.count(self._decimals(number)))
        rounded = next(
            one
            for one in candidates
            if all((one > limit, one < limit) == (number > limit, number < limit) for limit in limits)
        )
        return self.of_number(rounded)

    def _decimals(self, number: float) -> int:
        if self.device_class == "temperature" or self.unit in ("°C", "°F"):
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
        if self.unit == "B" and 1e3 <= number < 1e16:
            unit, size = next(one for one in _BYTE_UNITS if number >= one[1])
            return f"{number / size:.4g} {unit}"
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


def sentence(event: Event, wording: Wording | None = None) -> str:
    """Return a sentence about the event: `Freezer Temperature is -7.2 °C, above -10 °C for 10 min`.

    Without a wording, it has the stored names and the stored unit.
    """
    if event.text:
        return event.text
    wording = wording or Wording(f"{event.sensor} {event.metric}".rstrip(), event.unit)
    subject = wording.subject
    if event.deleted:
        return f"{subject} was deleted: the alarm is over"
    if event.withdrawal:
        return f"{subject}: {WITHDRAWN.lower()}"
    if event.rule.condition == Rule.COUNTS_ABOVE:
        return f"{subject} {_count(event, wording)}"
    if event.rule.condition == Rule.SILENT:
        return f"{subject} {_silence(event)}"
    say = _text if event.rule.condition in (Rule.IS, Rule.IS_NOT) else _value
    return f"{subject} {say(event, wording)}{_when(event)}"


def _when(event: Event) -> str:
    """Return a sentence with the readings' own time, if they came too late for the event's time to tell it."""
    if event.reminder or event.changed_time < CLOCK_EARLIEST_UNIX_NANO:
        return ""
    age_ns = event.time_unix_nano - event.changed_time
    delay_ns = event.rule.for_nano if event.ringing else max(event.rule.for_nano, END_AFTER_MIN_NS)
    if event.delayed or age_ns - delay_ns < LATE_FROM_NS:
        return ""
    time = format_time(event.changed_time // SECOND_NS * SECOND_NS, separator=" ", suffix=" UTC")
    return f". It {'began' if event.ringing else 'ended'} {duration_text(age_ns)} earlier, at {time}"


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
    if event.ringing and (number > rule.limit if rule.condition == Rule.ABOVE else number < rule.limit):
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


def duration_text(duration_ns: int) -> str:
    """Return a duration in its two largest units: `10 min`, `1 h 30 min`."""
    seconds = duration_ns // 1_000_000_000
    parts: list[str] = []
    for unit, size in _UNITS:
        count, seconds = divmod(seconds, size)
        if count:
            parts.append(f"{count} {unit}")
        elif parts:
            break
    return " ".join(parts[:2]) or "0 s"


def _duration(rule: Rule) -> str:
    return f" for {duration_text(rule.for_nano)}" if rule.for_nano else ""
