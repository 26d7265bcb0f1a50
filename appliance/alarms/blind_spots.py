"""Finds out why an alarm on values may never fire, although it watches series. Such an alarm is *blind*.

Invariant: the results are hints, and no state. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from appliance.alarms.wording import Wordings
from appliance.names.globs import is_pattern
from appliance.names.roll_ups import STDDEV_STATISTIC, extra_statistic_of, rolled_from
from appliance.state import StateMachine
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.alarms.table import AlarmTable
from appliance.state.retention.watched_windows import watched_widths
from appliance.times.nanoseconds import SECOND_NS, TIME_MAX
from appliance.tsdb.corrections import SeriesCorrections, interval_at
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.series.present_readings import FUTURE_AFTER_NS
from appliance.tsdb.series.row import Series
from appliance.util.quoting import quoted
from appliance.util.units import duration_text

STALE_AFTER_NS: Final = 24 * 3_600 * SECOND_NS
"""The age of the newest watched reading at which the list of alarms suggests that the device was renamed."""

SEARCH_EVERY_NS: Final = 30 * SECOND_NS
"""The time between two passes over all watched series. The result is only a hint, so it may come late."""
SEARCH_SLICE: Final = 100
"""The number of watched series that one event-loop iteration examines."""

_PLACEHOLDERS: Final = frozenset(("", "unavailable", "unknown", "none", "null"))


def is_placeholder(text: str) -> bool:
    """Return whether a text stands for a missing value, like Home Assistant's `unavailable`."""
    return text.strip().casefold() in _PLACEHOLDERS


def is_written_ahead(state: StateMachine, names: Names) -> bool:
    """Return whether the last reading of a series is dated too far ahead for alarms."""
    series = state.find_series(*names)
    return bool(series and series.reading_count and series.last_time > state.times.last_ns + FUTURE_AFTER_NS)


def ahead_warning(names: Names) -> str:
    return (
        f"ignores the readings of {'/'.join(names)}: they are dated more than "
        f"{duration_text(FUTURE_AFTER_NS)} in the future; set the clock of the sensor or of the nodes"
    )


def _source_of(state: StateMachine, names: Names) -> Series | None:
    """Return the series of which `names` is a roll-up, or None."""
    metric, width = state.retention.policies.rolled_from(names[1])
    return state.find_series(names[0], metric) if width else None


def _has_watched_roll_up(state: StateMachine, rule: Rule, source: Names) -> bool:
    """Return whether a policy makes a roll-up of `source` that the rule watches."""
    return bool(watched_widths(rule, source, state.retention.policies.find(*source)))


def _ended_roll_up(state: StateMachine, rule: Rule, names: Names) -> str:
    """Return a warning if policies made the watched roll-up `names`, and now make none of its series for the rule."""
    source = _source_of(state, names)
    if source is None or _has_watched_roll_up(state, rule, source.names):
        return ""
    if _is_rolled_up_elsewhere(state, names, source):
        return ""
    return (
        f"cannot fire for {'/'.join(names)}, because no policy makes that roll-up any more; add it to the policy of "
        f"{source.name}, or set the alarm on another series"
    )


def _is_rolled_up_elsewhere(state: StateMachine, names: Names, source: Series) -> bool:
    """Return whether somebody else, such as another cluster that forwards, writes the roll-up `names`."""
    if source.roll_up is None:
        return True
    # Only lines leave origins. They may have been imported once, so their windows must also keep up.
    rolled = state.find_series(*names)
    if rolled is None or not rolled.packed_origins:
        return False
    _, width = rolled_from(names[1])
    assert width is not None
    windows = state.retention.policies.zones.windows_of(width)
    overdue_before = max(min(source.last_time, state.times.last_ns) - STALE_AFTER_NS, 0)
    return rolled.last_time >= windows.begin_of(windows.begin_of(overdue_before) - 1)


def unmade_roll_up(state: StateMachine, rule: Rule) -> str:
    """Return what to do if a rule that watches nothing names a roll-up that no policy makes, or ""."""
    metric, width = rolled_from(rule.metric)
    if width is None:
        return ""
    table = state.retention.policies
    if is_pattern(rule.sensor + metric):
        # Any policy may cover a series of the pattern, also one that is yet to come.
        any_series = replace(rule, sensor="*", metric="*" + rule.metric.removeprefix(metric))
        is_made = any(watched_widths(any_series, ("", ""), policy) for policy in table.policies.values())
    else:
        is_made = _has_watched_roll_up(state, rule, (rule.sensor, metric))
    if is_made:
        return ""
    option = ", with --stddev" if extra_statistic_of(rule.metric) == STDDEV_STATISTIC else ""
    return f"no policy makes that roll-up; add it to the policy of {rule.sensor}/{metric}{option}"


def awaits_first_window(state: StateMachine, rule: Rule) -> bool:
    """Return whether a rule names one roll-up, which a policy has yet to make of a series' live readings."""
    source = state.find_series(rule.sensor, rolled_from(rule.metric)[0])
    rolled = state.find_series(rule.sensor, rule.metric)
    has_live_window = rolled is not None and not state.alarms.is_history(rolled)
    if source is None or state.alarms.is_history(source) or has_live_window:
        return False
    return _has_watched_roll_up(state, rule, source.names)


def range_warning(alarms: AlarmTable, series: SeriesCorrections) -> str:
    """Return a warning about each alarm that a range correction of the series keeps from firing, or ""."""
    return "; ".join(
        f"alarm {name} {warning}"
        for name, state in sorted(alarms.rules.items())
        if (name, *series.names) in alarms.instances and (warning := _out_of_range(state.rule, series))
    )


def _out_of_range(rule: Rule, series: SeriesCorrections) -> str:
    """Return a warning if the open-ended range correction hides every value that violates the rule, or ""."""
    interval = interval_at(series.intervals, TIME_MAX)
    if interval is None or rule.condition not in (Condition.ABOVE, Condition.BELOW):
        return ""
    low, high = sorted(map(interval.converted, (interval.low, interval.high)))
    edge = high if rule.condition is Condition.ABOVE else low
    if rule.is_bad(edge, was_bad=False):
        return ""
    return (
        f"cannot fire for {'/'.join(series.names)}, because a range correction hides its values "
        f"{rule.condition.name.lower()} {edge:.15g}; "
        "delete that range and set a wider one, or change the alarm's limit"
    )


class BlindAlarms:
    """Searches in the background for alarms that certainly cannot fire for a series. They become problems.

    A day without readings is not among the causes: a door that stays shut sends none either.
    """

    def __init__(self) -> None:
        self._unchecked: list[tuple[str, str, str]] = []
        self._next_ns = 0
        self._found: dict[str, Names] = {}
        """One series for which the alarm is blind, by the alarm's name."""

    def search_some(self, state: StateMachine, now_ns: int) -> int:
        """Examine the next SEARCH_SLICE watched series. Return when the next pass is due, or `now_ns` during a pass."""
        if not self._unchecked and now_ns >= self._next_ns:
            self._unchecked, self._next_ns = list(state.alarms.instances), now_ns + SEARCH_EVERY_NS
        for name, sensor, metric in self._unchecked[-SEARCH_SLICE:]:
            if certain_cause(state, name, (sensor, metric)):
                self._found[name] = sensor, metric
        del self._unchecked[-SEARCH_SLICE:]
        return now_ns if self._unchecked else self._next_ns

    def warnings(self, state: StateMachine) -> Iterator[tuple[str, str]]:
        """Yield name and warning of each alarm that the search found, if it is still blind. Forget the others."""
        for name, names in sorted(self._found.items()):
            if cause := certain_cause(state, name, names):
                yield name, f"alarm {name} {cause}"
            else:
                del self._found[name]


def certain_cause(state: StateMachine, name: str, names: Names) -> str:
    """Return why the numeric alarm `name` cannot fire for the series `names`, or "".

    Its roll-up has ended, a text has replaced the numbers, they are dated ahead, or a range correction hides them. The
    result may be sent to a phone, so this is stricter than `BlindSpots`: a placeholder, an older text, a text of the
    same time and a stray date among current readings do not count.
    """
    alarms = state.alarms
    instance = alarms.instances.get((name, *names))
    if instance is None or instance.rule.is_silence or instance.rule.is_on_text:
        return ""
    if ended := _ended_roll_up(state, instance.rule, names):
        return ended
    if name not in alarms.ahead and is_written_ahead(state, names):
        number = state.present_reading(state.find_series(*names))
        if number is None or state.times.last_ns - number.time > STALE_AFTER_NS:
            return ahead_warning(names)
    texts = state.find_series(*names, is_text=True)
    if texts is not None and not is_placeholder(texts.last_text):
        text, number = state.present_reading(texts), state.present_reading(state.find_series(*names))
        if text is not None and number is not None and text.time > number.time:
            return (
                f"{_only_numbers(names)} has sent the text {quoted(texts.last_text)}; "
                "make the sensor send numbers, or set an alarm with --is"
            )
    corrected = state.corrections.present.by_names.get(names)
    return _out_of_range(instance.rule, corrected) if corrected else ""


class BlindSpots:
    """Finds likely reasons why one rule will not fire, for the preview and the list of alarms.

    Call `examine` with each watched series, and then read `warning`.
    """

    def __init__(self, state: StateMachine, rule: Rule, elapsed_ns: int) -> None:
        self._state = state
        self._rule = rule
        self._unix_ns = state.times.last_ns + max(0, elapsed_ns - state.elapsed_ns)
        self._newest: tuple[int, Names] | None = None
        self._cause = ""

    def examine(self, names: Names) -> None:
        """Check a series for an ended roll-up, a hiding range or an unexpected text, and track the newest reading.

        For a roll-up, the newest reading may be that of its source.
        """
        if self._rule.is_silence:
            return
        present_reading = self._state.present_reading
        texts = self._state.find_series(*names, is_text=True)
        number = present_reading(self._state.find_series(*names))
        text = present_reading(texts)
        for reading in filter(None, (number, text)):
            self._keep_if_newest(reading.time, names)
        # A roll-up lags behind its source by up to two windows, which does not mean that the device is silent.
        source = _source_of(self._state, names)
        newest = present_reading(source)
        if source and newest and _has_watched_roll_up(self._state, self._rule, source.names):
            self._keep_if_newest(newest.time, source.names)
        self._cause = self._cause or _ended_roll_up(self._state, self._rule, names)
        if corrected := self._state.corrections.present.by_names.get(names):
            self._cause = self._cause or _out_of_range(self._rule, corrected)
        if self._cause or texts is None or text is None:
            return
        if self._rule.is_on_text:
            self._cause = self._spelling_warning(names, texts.last_text)
        elif number is not None:
            self._cause = self._text_warning(names, texts.last_text, is_newer=text.time >= number.time)

    @property
    def warning(self) -> str:
        """The first reason that was found, or that all series are stale, or "". It continues "the alarm …"."""
        if self._cause or self._newest is None:
            return self._cause
        time, names = self._newest
        if self._unix_ns - time <= STALE_AFTER_NS:
            return ""
        return (
            f"has had no reading for {duration_text(self._unix_ns - time)}, the last from {'/'.join(names)}; "
            "if the device was renamed, set the alarm on its new name"
        )

    def _keep_if_newest(self, time: int, names: Names) -> None:
        self._newest = max(self._newest or (time, names), (time, names))

    def _spelling_warning(self, names: Names, text: str) -> str:
        """Return a warning if the series' text differs from the rule's only in case, spaces or tense, or ""."""
        wanted = self._rule.text
        if text in self._rule.spellings.values() or _stems(text).isdisjoint(_stems(wanted)):
            return ""
        return f"compares with exactly {quoted(wanted)}, but {'/'.join(names)} sends {quoted(text)}"

    def _text_warning(self, names: Names, text: str, *, is_newer: bool) -> str:
        """Return a warning if a series that a numeric rule watches also sends text, or "".

        is_newer: the text is at least as recent as the last number. An older text counts only for a series that has
        words for its states, because it may switch between numbers and text.
        """
        if is_placeholder(text):
            return f"{_only_numbers(names)} is {quoted(text)} now" if is_newer else ""
        if is_newer or Wordings(self._state).of_series(*names).words:
            advice = "to fire on that, use --is with exactly that text"
            return f"{_only_numbers(names)} has sent the text {quoted(text)}; {advice}"
        return ""


def _only_numbers(names: Names) -> str:
    """Return the beginning of a warning about a series that sends text to a numeric alarm."""
    return f"checks only numbers, but {'/'.join(names)}"


def _stems(text: str) -> set[str]:
    """Return the forms in which `unlocked` equals `UNLOCK`, and `closed` equals `CLOSE`."""
    word = text.strip().casefold()
    return {word, word[:-1], word[:-2]} if word.endswith("ed") else {word}
