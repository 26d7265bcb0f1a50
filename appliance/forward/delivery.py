"""Makes one attempt to deliver lines, and finds out which lines and series the receiver refuses.

Invariant: a refused line is given up only if it lies beyond the receiver's retention, or the receiver takes another
line of the same series. Otherwise the fault may lie with the series or the receiver, and pass.
"""

from __future__ import annotations

import time
from bisect import bisect_left
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

from msgspec import Struct

from appliance.forward.marks import SeriesKey
from appliance.forward.receiver import (
    Failure,
    NotTaken,
    PartlyRefused,
    ReceiverConnection,
    Refused,
    Rejection,
    TooLarge,
)
from appliance.forwarding import Cause

REFUSALS_IN_A_ROW_MAX: Final = 20
"""The most single lines refused in a row, before the receiver must show that it takes their series at all."""

REFUSED_REQUESTS_MAX: Final = 100
"""The most refused requests of one attempt. The other series wait for the next, so that new readings go between."""

Lines = Mapping[SeriesKey, Sequence[str]]


class Skipped(Struct, frozen=True):
    """Some lines, of which the receiver refuses at least `count` for good."""

    refusal: Refused
    lines: Sequence[str]
    count: int = 1

    @property
    def first_ns(self) -> int:
        return min(map(_time_of, self.lines))


class Outcome(Struct):
    """The result of an attempt. With `trouble`, none of its lines count as delivered."""

    began_s: float
    ended_s: float = 0.0
    trouble: NotTaken | None = None
    had_break: bool = False
    """The receiver may have restarted since the attempt before."""

    is_durable: bool = False
    line_count: int = 0
    rounded_count: int = 0
    skipped: list[Skipped] = []
    refused: dict[SeriesKey, Refused] = {}
    """The series of which no line was taken."""

    untried: set[SeriesKey] = set()
    refusal_of_all: Rejection | None = None
    """The refusal of a receiver that has taken nothing, and refuses an empty request with the same words."""

    was_bisected: bool = False
    lines_max: int | None = None
    """Half of the lines of a request that the receiver found too large."""


def deliver(
    receiver: ReceiverConnection,
    lines: Lines,
    samples: Lines,
    monotonic: Callable[[], float] = time.monotonic,
    *,
    integers: Collection[SeriesKey] = (),
) -> Outcome:
    """Send lines in one request, and bisect it if it is refused. Without lines, only ask whether the receiver runs.

    `samples` has other lines of the series that were refused before. If the receiver takes one, it takes the series.
    The series in `integers` get a request of their own, which declares their type.
    """
    outcome = Outcome(monotonic())
    break_count = receiver.break_count
    attempt = _Attempt(receiver, lines, samples, outcome)
    try:
        if lines:
            attempt.run(integers)
        else:
            receiver.probe()
    except NotTaken as trouble:
        outcome = Outcome(outcome.began_s, trouble=trouble, was_bisected=outcome.was_bisected)
    outcome.had_break = receiver.break_count != break_count
    outcome.is_durable = receiver.syncs_first
    outcome.ended_s = monotonic()
    return outcome


class _Attempt:
    def __init__(self, receiver: ReceiverConnection, lines: Lines, samples: Lines, outcome: Outcome) -> None:
        self._receiver = receiver
        self._lines = dict(lines)
        self._samples = samples
        self._outcome = outcome
        self._refused_requests = 0
        self._break_count: int | None = None
        """The receiver's count of breaks when it first took lines of this attempt."""

    def run(self, integers: Collection[SeriesKey]) -> None:
        if others := [key for key in self._lines if key not in integers]:
            self._send_series(others)
        if integers:
            self._send_integers([key for key in self._lines if key in integers])
        outcome = self._outcome
        if self._break_count is None and outcome.refused:
            refusal = next(iter(outcome.refused.values()))
            try:
                self._receiver.post(b"")
            except Rejection as answer:
                if str(answer) == str(refusal):
                    failure = Failure(Cause.REFUSES_ALL, refusal.failure.status)
                    outcome.refusal_of_all = Rejection(failure, str(refusal))
        if self._break_count not in (None, self._receiver.break_count) and not self._receiver.syncs_first:
            raise NotTaken(Failure(Cause.NO_CONNECTION))

    def _send_integers(self, keys: list[SeriesKey]) -> None:
        self._receiver.declare_integers(has_integers=True)
        rounded_count = self._receiver.rounded_count
        try:
            self._send_series(keys)
        finally:
            self._receiver.declare_integers(has_integers=False)
        self._outcome.rounded_count = self._receiver.rounded_count - rounded_count

    def _send_series(self, keys: list[SeriesKey]) -> None:
        if self._refused_requests >= REFUSED_REQUESTS_MAX and (
            self._outcome.refused or self._outcome.line_count or self._outcome.skipped
        ):
            self._outcome.untried.update(keys)
            return
        refusal = self._post([line for key in keys for line in self._lines[key]])
        if refusal is None:
            return
        if refusal.failure.cause is Cause.BEYOND_RETENTION and self._give_up_old(keys, refusal):
            if rest := [key for key in keys if self._lines[key]]:
                self._send_series(rest)
        elif len(keys) > 1:
            middle = len(keys) // 2
            self._send_series(keys[:middle])
            self._send_series(keys[middle:])
        elif refusal.failure.cause is Cause.SERIES_LIMIT:
            # At its limit, InfluxDB 1 takes a series in the shards that have it, and in no other. No line is at fault.
            self._outcome.refused[keys[0]] = refusal
        elif isinstance(refusal, PartlyRefused):
            self._judge_partial_write(keys[0], refusal)
        else:
            self._isolate_lines(keys[0], refusal)

    def _give_up_old(self, keys: list[SeriesKey], refusal: Refused) -> bool:
        """Find the receiver's retention by a binary search, and remove the lines beyond it. Return whether any are."""
        by_time = {_time_of(line): line for key in keys for line in self._lines[key]}
        times = sorted(by_time)

        def is_within(time_ns: int) -> bool:
            answer = self._request([by_time[time_ns]])
            return answer is None or answer.failure.cause is not Cause.BEYOND_RETENTION

        # Most requests of an old history lie beyond it as a whole.
        old_count = bisect_left(times, True, key=is_within) if is_within(times[-1]) else len(times)
        if not old_count:
            return False
        old: list[str] = []
        for key in keys:
            old += (line for line in self._lines[key] if _time_of(line) <= times[old_count - 1])
            self._lines[key] = [line for line in self._lines[key] if _time_of(line) > times[old_count - 1]]
        self._outcome.skipped.append(Skipped(refusal, old, len(old)))
        return True

    def _judge_partial_write(self, key: SeriesKey, refusal: PartlyRefused) -> None:
        """Skip what the receiver has dropped of one series, unless that may be the whole series."""
        if self._takes_any(self._samples_of(key), []):
            self._skip_part(self._lines[key], refusal)
        else:
            self._outcome.refused[key] = refusal

    def _skip_part(self, lines: Sequence[str], refusal: PartlyRefused) -> None:
        self._outcome.skipped.append(Skipped(refusal, lines, refusal.count))
        self._outcome.line_count += max(len(lines) - refusal.count, 0)

    def _samples_of(self, key: SeriesKey) -> list[str]:
        """Return the lines by which to try a series. None has a value that a later line replaces."""
        lines = list({_time_of(line): line for line in self._lines[key]}.values())
        return [*self._samples.get(key, ()), lines[-1], lines[len(lines) // 2], lines[0]]

    def _isolate_lines(self, key: SeriesKey, first_refusal: Refused) -> None:
        """Send the lines of a refused request in order, and isolate those that are refused."""
        lines = self._lines[key]
        # A series that was refused before is probably refused again, and is not worth twenty requests.
        suspects_max = 1 if key in self._samples else REFUSALS_IN_A_ROW_MAX
        samples = self._samples_of(key)
        suspects: list[Skipped] = []
        skipped: list[Skipped] = []
        is_taken = False
        pending = [lines]
        while pending:
            part = pending.pop()
            refusal = first_refusal if part is lines else self._post(part)
            if refusal and len(part) > 1:
                pending += part[len(part) // 2 :], part[: len(part) // 2]
                continue
            if refusal is None:
                samples, is_taken = [part[-1]], True
            else:
                suspects.append(Skipped(refusal, part))
                if pending and len(suspects) < suspects_max:
                    continue
                # A line at the end may be bad like any other. Only a long run puts the series in doubt again.
                is_in_doubt = not is_taken or len(suspects) >= suspects_max
                if is_in_doubt and not self._takes_any(samples, suspects):
                    self._outcome.refused[key] = refusal
                    return
                is_taken = True
            skipped += suspects
            suspects, suspects_max = [], REFUSALS_IN_A_ROW_MAX
        self._outcome.skipped += skipped

    def _takes_any(self, samples: list[str], suspects: list[Skipped]) -> bool:
        refused = {suspect.lines[0] for suspect in suspects}
        candidates = (line for line in dict.fromkeys(samples) if line not in refused)
        return any(self._post([line], is_sample=True) is None for line in candidates)

    def _post(self, lines: Sequence[str], *, is_sample: bool = False) -> Refused | None:
        """Send one request, and return the refusal unless each of its lines was taken or given up."""
        outcome = self._outcome
        refusal = self._request(lines)
        if refusal is None:
            outcome.line_count += 0 if is_sample else len(lines)
        # InfluxDB names its retention only if it has no other complaint.
        elif (
            isinstance(refusal, PartlyRefused)
            and refusal.failure.cause is Cause.BEYOND_RETENTION
            and not is_sample
        ):
            self._skip_part(lines, refusal)
        else:
            self._refused_requests += 1
            outcome.was_bisected = True
            if isinstance(refusal, TooLarge) and len(lines) > 1:
                outcome.lines_max = len(lines) // 2
            return refusal
        if self._break_count is None:
            self._break_count = self._receiver.break_count
        return None

    def _request(self, lines: Sequence[str]) -> Refused | None:
        try:
            self._receiver.post("".join(lines).encode())
        except Refused as refusal:
            return refusal
        return None


def _time_of(line: str) -> int:
    return int(line.rpartition(" ")[2])
