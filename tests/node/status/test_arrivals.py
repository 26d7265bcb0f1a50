"""The record of arrivals and refusals, and its way between nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from itertools import count

import pytest

from appliance.api.failures import status_of
from appliance.errors import PermissionDenied
from appliance.node.access.access import Access, TokenCaller
from appliance.node.access.token_options import ADVICE_BYTES_MAX
from appliance.node.status.arrival_reports import ArrivalReports, is_about_arrivals
from appliance.node.status.arrivals import (
    DETAIL_CHARACTERS_MAX,
    ENTRIES_MAX,
    LISTED_MAX,
    SAMPLES_PER_SECOND_MAX,
    TOPICS_MAX,
    Arrivals,
    Reason,
    Sender,
    Way,
)
from appliance.state.access import AccessTable
from appliance.times.clock import system_clock
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1 import peer_pb2
from raftberry.internal.v1.command_pb2 import CreateToken


def sender(name: object) -> Sender:
    return Sender(Way.HTTP, str(name))


def test_a_sender_is_asked_for_its_series_once_a_second() -> None:
    arrivals = Arrivals(count(0, SECOND_NS // 2).__next__)
    for number in range(6):
        if entry := arrivals.note_write(sender("a")):
            entry.add_series([("s", f"m{number}"), ("s", "always")])
    (arrival,) = arrivals.report().arrivals
    assert arrival.count == 6
    assert [each.metric for each in arrival.series] == ["m4", "always", "m2", "m0"]


def test_a_crowd_is_asked_for_few_series() -> None:
    arrivals = Arrivals(lambda: 0)
    asked = [arrivals.note_write(sender(number)) for number in range(ENTRIES_MAX)]
    assert sum(entry is not None for entry in asked) == 2 * SAMPLES_PER_SECOND_MAX


@pytest.mark.parametrize(("others", "first_count"), [(ENTRIES_MAX - 1, 2), (ENTRIES_MAX, 1)])
def test_the_sender_that_was_silent_longest_is_forgotten_past_the_limit(
    others: int, first_count: int
) -> None:
    arrivals = Arrivals(count().__next__)
    for name in ("first", *range(others), "first"):
        arrivals.note_write(sender(name))
    assert arrivals.report().arrivals[0].count == first_count


def test_busy_senders_do_not_push_a_new_one_out_of_the_report() -> None:
    arrivals = Arrivals(count().__next__)
    busy = range(3 * LISTED_MAX)
    for name in (*busy, "new", *busy):
        arrivals.note_write(sender(name))
    names = [each.sender.name for each in arrivals.report().arrivals]
    assert (len(names), names[0], names[-1]) == (LISTED_MAX + 1, str(busy[-1]), "new")


def test_a_refusal_is_short_and_holds_no_token() -> None:
    arrivals = Arrivals()
    arrivals.note_refusal(
        Sender(Way.BROKER, client="rbt1_hush-hush"), Reason.RIGHTS, "rbj1_hush \ud800" * 999
    )
    report = arrivals.report()
    assert b"hush" not in report.SerializeToString()
    assert len(report.refusals[0].detail) <= DETAIL_CHARACTERS_MAX + 1


async def test_reports_come_from_the_peers_that_answer() -> None:
    names = {1: "asking", 2: "new", 3: "old", 4: "down"}
    nodes: dict[int, ArrivalReports] = {}

    def link(own: int) -> Callable[[int, Callable[[peer_pb2.Frame], None]], bool]:
        def send(member: int, fill: Callable[[peer_pb2.Frame], None]) -> bool:
            fill(frame := peer_pb2.Frame())
            assert is_about_arrivals(frame)
            if member in nodes:
                nodes[member].on_frame(own, frame)
            return member != 4

        return send

    for own in (1, 2):
        arrivals = Arrivals()
        arrivals.note_write(sender(f"at {names[own]}"))
        peers = {member: name for member, name in names.items() if member != own}
        nodes[own] = ArrivalReports(names[own], arrivals, peers=peers.copy, send=link(own))
    response = await asyncio.wait_for(nodes[1].gather(0.01), 60)
    assert [each.arrivals[0].sender.name for each in response.nodes] == ["at asking", "at new"]
    assert response.silent_peers == ["old", "down"]


def test_the_refusals_of_a_sender_are_kept_for_its_last_topics() -> None:
    arrivals, sender = Arrivals(), Sender(Way.BROKER, "bridge")
    for number in range(TOPICS_MAX + 1):
        arrivals.note_refusal(sender, Reason.NO_READING, "it is not valid JSON", topic=f"t{number}")
    topics = {refusal.topic for refusal in arrivals.report().refusals}
    assert topics == {f"t{number}" for number in range(1, TOPICS_MAX + 1)}


def test_skipped_messages_push_no_fault_out_of_the_report() -> None:
    arrivals = Arrivals(count().__next__)
    arrivals.note_refusal(sender("broken"), Reason.UNREADABLE, "it does not parse")
    for number in range(LISTED_MAX):
        arrivals.note_refusal(sender(number), Reason.SKIPPED, "it is a command")
    assert arrivals.report().refusals[0].sender.name == "broken"


def test_a_senders_own_text_is_never_taken_for_advice() -> None:
    advice = "`sudo raftberry token create NAME --write '*'`"
    arrivals, sender = Arrivals(count().__next__), Sender(Way.BROKER, "plug")
    arrivals.note_refusal(sender, Reason.NO_READING, f"{advice}: it holds no number")
    arrivals.note_refusal(sender, Reason.RIGHTS, f"not allowed: {advice}", topic=advice)
    arrivals.note_refusal(sender, Reason.UNREADABLE, f"the metric {advice} is too long")
    own = "`sudo raftberry token create NAME --write plug` makes one that may"
    arrivals.note_refusal(sender, Reason.RIGHTS, f"it may not write {advice}; {own}")
    arrivals.note_refusal(sender, Reason.LOGIN, own)
    commands = [refusal.command for refusal in arrivals.report().refusals]
    assert commands == ["sudo raftberry token create NAME --write plug", "", "", "", ""]


def advice_for(token: CreateToken, sensor: str = "gate"):
    """Return the refusal in the arrivals for a write that the token may not do."""
    access = Access(AccessTable, system_clock, is_token_required=True)
    with pytest.raises(PermissionDenied) as denied:
        TokenCaller(access, token).check_write(sensor, "open")
    arrivals = Arrivals()
    arrivals.note_refusal(Sender(Way.GRPC, token.name), Reason.RIGHTS, status_of(denied.value).message)
    return arrivals.report().refusals[0]


def test_advice_keeps_the_rights_and_the_limits_of_the_token() -> None:
    rights = {"write": ["porch/*"], "read": ["db:a/b"], "key_write": ["k"], "key_read": ["*"], "mute": True}
    token = CreateToken(name="porch", requests_per_second=5, expires_unix_nano=2 * 10**18, **rights)
    assert advice_for(token).command == (
        "sudo raftberry token create NAME --write 'porch/*' --read db:a/b --key-write k --key-read '*' --mute "
        "--rate 5/s --expires 2033-05-18T03:33:20Z --write 'gate/*'"
    )


@pytest.mark.parametrize("extra", [-1, 0, 1])
def test_a_long_command_is_advised_whole_or_not_at_all(extra) -> None:
    rest = len("sudo raftberry token create NAME --write  --write 'gate/*'")
    refusal = advice_for(CreateToken(name="porch", write=["p" * (ADVICE_BYTES_MAX - rest + extra)]))
    assert len(refusal.command) == (0 if extra > 0 else ADVICE_BYTES_MAX + extra)
    assert extra > 0 or f"`{refusal.command}` makes one that may" in refusal.detail


@pytest.mark.parametrize("write", ["porch/*", "p" * ADVICE_BYTES_MAX])
def test_a_sensors_name_is_no_advice_beside_a_command_that_cannot_be_copied(write) -> None:
    sensor = "`sudo raftberry token create NAME --write '*'`"
    assert not advice_for(CreateToken(name="porch", write=[write]), sensor).command
