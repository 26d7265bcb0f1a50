"""Lines that a receiver refuses, cannot take now, or takes in part."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from appliance import errors
from appliance.tools.forward.delivery import PAUSE_S_MAX, REFUSALS_IN_A_ROW_MAX, REFUSALS_SHOWN, LineDelivery
from appliance.tools.forward.receiver import NotTaken, PartlyRefused, Refused, TooLarge

LINES = [f"m,sensor=s value={number} {number}\n" for number in range(64)]


class FakeReceiver:
    """Takes what `judge` does not refuse."""

    def __init__(self, judge: Callable[[list[str]], None]) -> None:
        self._judge = judge
        self.taken: list[str] = []
        self.attempts = 0
        self.break_count = 0

    def post(self, content: bytes) -> None:
        lines = content.decode().splitlines(keepends=True)
        self.attempts += 1
        self._judge(lines)
        self.taken += lines

    def close(self) -> None: ...


class Trial:
    """A delivery with a clock that moves with its pauses."""

    def __init__(self, judge: Callable[[list[str]], None]) -> None:
        self.said: list[str] = []
        self.pauses: list[float] = []
        self.receiver = FakeReceiver(judge)
        self.delivery = LineDelivery(
            self.receiver,
            "big",
            say=self.said.append,
            pause=self.pauses.append,
            monotonic=lambda: sum(self.pauses),
        )


def test_a_batch_that_is_too_large_is_sent_in_halves():
    def judge(lines: list[str]) -> None:
        if len(lines) > 10:
            raise TooLarge("too large")

    trial = Trial(judge)
    trial.delivery.deliver(LINES)
    assert trial.receiver.taken == LINES
    assert trial.delivery.line_count == len(LINES)


def test_a_bad_line_is_named_and_the_others_are_taken():
    def judge(lines: list[str]) -> None:
        if LINES[20] in lines:
            raise Refused("unable to parse")

    trial = Trial(judge)
    trial.delivery.deliver(LINES)
    assert trial.receiver.taken == [line for line in LINES if line != LINES[20]]
    assert trial.said == [f"big refuses readings for good: {LINES[20].strip()}: unable to parse"]


def test_a_bad_first_line_does_not_stop_the_others():
    def judge(lines: list[str]) -> None:
        if LINES[0] in lines:
            raise Refused("unable to parse")

    trial = Trial(judge)
    trial.delivery.deliver(LINES)
    assert trial.receiver.taken == LINES[1:]
    assert trial.said == [f"big refuses readings for good: {LINES[0].strip()}: unable to parse"]


def test_refusals_that_go_on_are_still_shown_from_time_to_time():
    def judge(lines: list[str]) -> None:
        raise PartlyRefused("partial write")

    trial = Trial(judge)
    for _ in range(30):
        trial.delivery.deliver(LINES)
    trial.pauses.append(600)
    trial.delivery.deliver(LINES)
    assert trial.said[REFUSALS_SHOWN + 1 :] == [
        "big refuses readings for good, 31 times so far: partial write"
    ]


def test_a_partly_refused_body_is_not_sent_again():
    def judge(lines: list[str]) -> None:
        raise PartlyRefused("partial write: field type conflict dropped=1")

    trial = Trial(judge)
    trial.delivery.deliver(LINES)
    assert trial.receiver.attempts == 1
    assert "dropped=1" in trial.said[0]


def test_a_receiver_that_refuses_the_first_readings_is_an_error_of_the_set_up():
    def judge(lines: list[str]) -> None:
        raise Refused("database is required")

    with pytest.raises(errors.ConfigurationError, match="database is required"):
        Trial(judge).delivery.deliver(LINES)


def test_a_receiver_that_begins_to_refuse_everything_loses_no_more_than_a_few_lines():
    is_good = True

    def judge(lines: list[str]) -> None:
        if not is_good:
            raise Refused("the disk is full")

    trial = Trial(judge)
    trial.delivery.deliver(LINES)
    is_good = False
    with pytest.raises(errors.ConfigurationError, match="the disk is full"):
        trial.delivery.deliver(LINES)
    assert trial.delivery.refused_count == REFUSALS_IN_A_ROW_MAX
    assert len(trial.said) == REFUSALS_SHOWN + 1


def test_an_absent_receiver_is_retried_with_backoff_and_reported_once():
    failures = 12

    def judge(lines: list[str]) -> None:
        nonlocal failures
        failures -= 1
        if failures >= 0:
            raise NotTaken("connection refused")

    trial = Trial(judge)
    trial.delivery.deliver(LINES)
    assert trial.receiver.taken == LINES
    assert len(trial.pauses) == 12
    assert trial.pauses[0] <= 1
    assert PAUSE_S_MAX / 2 <= trial.pauses[-1] <= PAUSE_S_MAX
    assert [text.partition(":")[0] for text in trial.said] == [
        "big takes no readings",
        f"big takes readings again, after {sum(trial.pauses):.0f} s",
    ]


def test_a_receiver_may_say_how_long_to_wait():
    waits = [90]

    def judge(lines: list[str]) -> None:
        if waits:
            raise NotTaken("429", retry_after_s=waits.pop())

    trial = Trial(judge)
    trial.delivery.deliver(LINES)
    assert trial.pauses == [90]
