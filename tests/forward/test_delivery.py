"""Lines that a receiver refuses or takes in part, the pauses after a failure, and what the user is told."""

from __future__ import annotations

import pytest

from appliance.forward.delivery import (
    REFUSALS_IN_A_ROW_MAX,
    REFUSED_REQUESTS_MAX,
    Outcome,
    Skipped,
    deliver,
)
from appliance.forward.pacing import LINES_PER_REQUEST, LINES_PER_REQUEST_MIN, PAUSE_S_MAX, LinkPace
from appliance.forward.receiver import Failure, NotTaken, PartlyRefused, Refused, TooLarge
from appliance.forward.reporting import REFUSALS_SHOWN, Reporter
from appliance.forwarding import Cause

KEY = ("s", "m", False)
LINES = [f"m,sensor=s value={number} {number}\n" for number in range(64)]
BAD = Failure(Cause.REFUSES_LINES, 400)
OLD = Failure(Cause.BEYOND_RETENTION, 400)
AWAY = Failure(Cause.NO_CONNECTION)


class FakeReceiver:
    """Takes a request unless `judge` returns a rejection."""

    syncs_first = False

    def __init__(self, judge):
        self._judge = judge
        self.taken = []
        self.attempts = self.break_count = 0

    def probe(self):
        self.post(b"")

    def post(self, content):
        lines = content.decode().splitlines(keepends=True)
        self.attempts += 1
        if rejection := self._judge(lines):
            raise rejection
        self.taken += lines


def refusing(bad):
    return FakeReceiver(lambda lines: set(bad) & set(lines) and Refused(BAD, "unable to parse"))


def test_a_request_that_is_too_large_is_sent_in_halves():
    receiver = FakeReceiver(lambda lines: len(lines) > 10 and TooLarge(BAD))
    outcome = deliver(receiver, {KEY: LINES}, {})
    assert (receiver.taken, outcome.line_count, outcome.lines_max) == (LINES, len(LINES), 8)


@pytest.mark.parametrize("bad", [LINES[:1], LINES[20:21], LINES[-1:], LINES[: REFUSALS_IN_A_ROW_MAX - 1]])
def test_bad_lines_are_skipped_and_the_others_are_taken_once(bad):
    receiver = refusing(bad)
    outcome = deliver(receiver, {KEY: LINES}, {})
    assert receiver.taken == [line for line in LINES if line not in bad]
    assert ([line for skipped in outcome.skipped for line in skipped.lines], outcome.refused) == (bad, {})


def test_a_long_run_of_bad_lines_does_not_hold_up_the_rest_of_its_series():
    receiver = refusing(LINES[:50])
    outcome = deliver(receiver, {KEY: LINES}, {})
    assert (set(receiver.taken), len(outcome.skipped)) == (set(LINES[50:]), 50)


@pytest.mark.parametrize(("sample", "skipped_count"), [(LINES[1], 1), (LINES[2], 0)])
def test_a_line_that_comes_alone_is_skipped_only_if_a_sample_is_taken(sample, skipped_count):
    outcome = deliver(refusing([LINES[0], LINES[2]]), {KEY: LINES[:1]}, {KEY: [sample]})
    assert (len(outcome.skipped), len(outcome.refused)) == (skipped_count, 1 - skipped_count)


def test_a_receiver_that_begins_to_refuse_everything_loses_no_line():
    receiver = FakeReceiver(
        lambda lines: (len(lines) > 8 or receiver.taken) and Refused(BAD, "the disk is full")
    )
    outcome = deliver(receiver, {KEY: LINES}, {})
    assert (outcome.skipped, list(outcome.refused)) == ([], [KEY])


def test_a_receiver_that_refuses_an_empty_request_alike_is_at_fault_itself():
    outcome = deliver(FakeReceiver(lambda lines: Refused(BAD, "database is required")), {KEY: LINES}, {})
    assert outcome.refusal_of_all.failure == Failure(Cause.REFUSES_ALL, 400)
    assert deliver(refusing(LINES), {KEY: LINES}, {}).refusal_of_all is None


def test_many_refused_series_are_not_all_tried_at_once():
    lines = {(str(number), "m", False): [f"m value=1 {number}\n"] for number in range(1_000)}
    receiver = FakeReceiver(lambda lines: lines and Refused(BAD))
    outcome = deliver(receiver, lines, {})
    assert receiver.attempts <= REFUSED_REQUESTS_MAX + 1
    assert outcome.refused
    assert outcome.untried | outcome.refused.keys() == lines.keys()


def test_a_count_of_lines_beyond_the_retention_is_believed():
    receiver = FakeReceiver(lambda lines: PartlyRefused(OLD, "partial write", 3))
    outcome = deliver(receiver, {KEY: LINES}, {})
    assert (receiver.attempts, [skipped.count for skipped in outcome.skipped]) == (1, [3])


@pytest.mark.parametrize(("bad", "skipped"), [(LINES, []), (LINES[5:8], [3])])
def test_a_partial_write_skips_lines_but_never_a_whole_series(bad, skipped):
    # As InfluxDB does, it counts only those of one shard.
    receiver = FakeReceiver(lambda lines: set(bad) & set(lines) and PartlyRefused(BAD, "partial write", 3))
    outcome = deliver(receiver, {KEY: LINES, ("t", "m", False): ["m,sensor=t value=1 1\n"]}, {})
    assert ([one.count for one in outcome.skipped], list(outcome.refused)) == (
        skipped,
        [] if skipped else [KEY],
    )
    assert "m,sensor=t value=1 1\n" in receiver.taken
    assert receiver.attempts <= 6


def test_a_series_waits_at_the_limit_on_series_although_one_shard_takes_it():
    full = PartlyRefused(Failure(Cause.SERIES_LIMIT, 400), "partial write", 6)
    outcome = deliver(FakeReceiver(lambda lines: lines != LINES[-1:] and lines and full), {KEY: LINES}, {})
    assert (outcome.skipped, list(outcome.refused)) == ([], [KEY])


@pytest.mark.parametrize(("old_count", "attempts_max"), [(1_000, 2), (700, 13), (1, 13)])
def test_lines_beyond_the_retention_are_given_up_without_a_request_for_each(old_count, attempts_max):
    lines = {(str(time), "m", False): [f"m,sensor={time} value=1 {time}\n"] for time in range(1_000)}
    receiver = FakeReceiver(
        lambda sent: any(int(one.split()[2]) < old_count for one in sent) and Refused(OLD)
    )
    outcome = deliver(receiver, lines, {})
    assert ([one.count for one in outcome.skipped], outcome.refused) == ([old_count], {})
    assert len(set(receiver.taken)) == outcome.line_count == 1_000 - old_count
    assert receiver.attempts <= attempts_max


def test_lines_before_a_lost_connection_do_not_count_as_delivered():
    def judge(lines):
        receiver.break_count += bool(receiver.taken)
        return len(lines) > 32 and TooLarge(BAD)

    receiver = FakeReceiver(judge)
    assert deliver(receiver, {KEY: LINES}, {}).trouble


def test_an_absent_receiver_gets_ever_rarer_and_smaller_requests():
    pace, pauses = LinkPace(), []
    for _ in range(12):
        pace.observe(Outcome(0, trouble=NotTaken(AWAY)), 1)
        pauses.append(pace.retry_s)
    assert pauses[0] <= 1
    assert PAUSE_S_MAX / 2 <= pauses[-1] <= PAUSE_S_MAX
    assert pace.lines_max == LINES_PER_REQUEST_MIN
    for _ in range(6):
        pace.observe(Outcome(0), pace.lines_max)
    assert pace.lines_max == LINES_PER_REQUEST


def test_a_receiver_may_say_how_long_to_wait():
    pace = LinkPace()
    pace.observe(Outcome(0, trouble=NotTaken(AWAY, retry_after_s=90)), 1)
    assert pace.retry_s == 90


def reporter_of(said, clock, *, quotes_receiver=True):
    return Reporter(
        "big", say=said.append, quotes_receiver=quotes_receiver, monotonic=lambda: clock[0], time_ns=int
    )


def test_an_outage_is_reported_once():
    said, clock = [], [0]
    reporter = reporter_of(said, clock)
    for clock[0] in (0, 10, 70):
        reporter.failed(NotTaken(AWAY, "connection refused"))
    reporter.answered(Outcome(0))
    assert said == [
        "big takes no readings: connection refused. They wait in the cluster.",
        "big takes readings again, after 70 s",
    ]


def test_refusals_that_go_on_are_still_shown_from_time_to_time():
    said, clock = [], [0]
    reporter = reporter_of(said, clock)
    for number, clock[0] in enumerate([0] * 30 + [600]):
        lines = [f"m value={value} {number}\n" for value in (1, 2)]
        reporter.answered(Outcome(0, skipped=[Skipped(Refused(BAD, "partial write"), lines)]))
    assert said[REFUSALS_SHOWN + 1 :] == ["big permanently refuses readings, 31 times so far: partial write"]


def test_a_partial_write_that_is_sent_again_with_more_lines_counts_the_new_refusals():
    reporter = reporter_of([], [0])
    for line_count, refused_count in ((5, 1), (5, 1), (10, 3)):
        skipped = Skipped(Refused(BAD, "partial write"), LINES[:line_count], refused_count)
        reporter.answered(Outcome(0, skipped=[skipped]))
        assert reporter.refused_count == refused_count


def test_an_unattended_run_does_not_quote_the_receiver():
    said = []
    reporter = reporter_of(said, [0], quotes_receiver=False)
    reporter.failed(NotTaken(Failure(Cause.HTTP_STATUS, 401), "bad token secret"))
    reporter.series_refused(KEY, Refused(BAD, "secret"))
    reporter.answered(Outcome(0, skipped=[Skipped(Refused(BAD, "secret"), LINES[:1])]))
    assert "status 401" in said[0]
    assert "secret" not in "".join(said)
