"""What a card that waits in another board tells the owner."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from appliance.alarms import notification_queue
from appliance.alarms.interfaces import Delivery, DeliveryVerdict, Message
from appliance.config.load import load
from appliance.daemon import moved_board, standby_notes
from appliance.daemon.assembly import Serving
from appliance.model import ClusterId, MachineId, Member, MemberId
from appliance.node.recovery.moved_member import Step, Verdict
from appliance.state.alarms.rules import Target
from appliance.storage.directory import DataDirectory
from raftberry.internal.v1 import peer_pb2

Answer = peer_pb2.RollCallResponse


def wait_in_board(
    data: Path,
    monkeypatch: pytest.MonkeyPatch,
    answers: list[Answer],
    in_last_call: Callable[[moved_board.MovedBoard], None] = lambda _: None,
) -> tuple[moved_board.MovedBoard, list[str]]:
    """Let the card of member 2 call the others three times. Return it, and the notes that it has sent."""
    notes: list[str] = []
    boards: list[moved_board.MovedBoard] = []
    rounds = iter(range(3))
    stopped = asyncio.Event()

    def send(message: Message, _may_send: object, done: Callable[[Delivery], None]) -> None:
        notes.append(message.note)
        done(Delivery(DeliveryVerdict.SENT))

    async def call(*_: object) -> list[Answer]:
        if next(rounds, None) is None:
            in_last_call(boards[0])
            await asyncio.sleep(0)
            stopped.set()
        return answers

    monkeypatch.setattr(standby_notes, "webhook_sender", lambda *_: SimpleNamespace(send=send))
    monkeypatch.setattr(moved_board, "call_members", call)
    monkeypatch.setattr(moved_board, "CALL_EVERY_S", 0)
    monkeypatch.setattr(standby_notes, "RETRY_EVERY_S", 0)
    config = load(path=None, environment={}, flags={"storage.data": str(data), "node.name": "pi-2"})

    async def wait(directory: DataDirectory) -> moved_board.MovedBoard:
        serving = SimpleNamespace(
            config=config,
            directory=directory,
            stopped=stopped,
            peer_server=SimpleNamespace(),
            trust=SimpleNamespace(peer_credentials=None),
        )
        board = moved_board.MovedBoard(cast(Serving, serving), MachineId("new"), stopped.set)
        board.state.alarms.targets["phone"] = Target("phone", "ntfy", "http://127.0.0.1:9/topic", 0, True)
        boards.append(board)
        await board.run()
        await asyncio.sleep(0)
        return board

    with DataDirectory.open(
        data, name="pi-2", machine_id=MachineId("old"), founders=(), draw_member_id=lambda: 2
    ) as directory:
        members = [Member(MemberId(n), f"pi-{n}", n, f"127.0.0.1:{n}") for n in (1, 2, 3)]
        directory.set_cluster(ClusterId(1), members)
        return asyncio.run(wait(directory)), notes


@pytest.mark.parametrize(("delay_ns", "count"), [(0, 1), (10**18, 0)], ids=["long", "not yet"])
def test_a_card_that_waits_long_notifies_its_targets_once_what_to_type(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, delay_ns: int, count: int
) -> None:
    monkeypatch.setattr(moved_board, "NOTIFY_AFTER_NS", delay_ns)
    _, notes = wait_in_board(tmp_path, monkeypatch, [])
    assert len(notes) == count
    assert all("pi-2" in note and "`sudo raftberry recover --moved-card`" in note for note in notes)


@pytest.mark.parametrize(
    ("node_states", "has_name"),
    [
        ({}, True),
        ({3: Answer.NODE_STATE_MOVED}, True),
        ({3: Answer.NODE_STATE_CONFIRMED}, True),
        ({1: Answer.NODE_STATE_MOVED, 3: Answer.NODE_STATE_MOVED}, False),
        ({3: Answer.NODE_STATE_RUNNING}, False),
        ({2: Answer.NODE_STATE_RUNNING}, False),
    ],
    ids=[
        "alone",
        "first",
        "first of confirmed",
        "second",
        "a member runs",
        "its original runs",
    ],
)
def test_the_first_card_has_the_clusters_name_while_no_member_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, node_states: dict[int, Answer.NodeState], has_name: bool
) -> None:
    answers = [Answer(member_id=member, node_state=node_state) for member, node_state in node_states.items()]
    board, _ = wait_in_board(tmp_path, monkeypatch, answers)
    assert board.has_shared_name is has_name


def test_a_confirmation_during_the_last_call_gets_its_answer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tasks: list[asyncio.Task[str]] = []
    board, _ = wait_in_board(
        tmp_path, monkeypatch, [], lambda board: tasks.append(asyncio.create_task(board.confirm()))
    )
    assert tasks[0].result() == board.advice


@pytest.mark.parametrize(("delay_ns", "count"), [(0, 1), (10**18, 0)], ids=["told", "not told"])
def test_a_card_that_votes_again_notifies_the_targets_that_heard_of_its_wait(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, delay_ns: int, count: int
) -> None:
    def resume(board: moved_board.MovedBoard) -> None:
        verdict = Verdict(Step.RESUME)
        monkeypatch.setattr(board.member, "decide", lambda *_, **__: verdict)
        # The card ends this phase itself.
        monkeypatch.setattr(
            board._serving, "stopped", SimpleNamespace(is_set=lambda: "has answered" in board.advice)
        )

    monkeypatch.setattr(moved_board, "NOTIFY_AFTER_NS", delay_ns)
    # The target is not free at once, so the note outlasts the phase.
    monkeypatch.setattr(notification_queue, "NEXT_AFTER_NS", 10**15)
    board, notes = wait_in_board(tmp_path, monkeypatch, [], resume)
    monkeypatch.setattr(board._notes, "_clock", SimpleNamespace(monotonic_ns=lambda: 1 << 62))
    asyncio.run(board.finish_notes())
    assert notes[count:] == ["Node pi-2 votes again, in its new board."] * count


@pytest.mark.parametrize(("delay_ns", "count"), [(0, 1), (10**18, 0)], ids=["told", "not told"])
def test_a_card_that_stays_out_corrects_the_advice_that_its_targets_got(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, delay_ns: int, count: int
) -> None:
    def meet_original(board: moved_board.MovedBoard) -> None:
        monkeypatch.setattr(board.member, "decide", lambda *_, **__: Verdict(Step.CLONE))
        monkeypatch.setattr(board._serving, "stopped", SimpleNamespace(is_set=lambda: False))

    monkeypatch.setattr(moved_board, "NOTIFY_AFTER_NS", delay_ns)
    monkeypatch.setattr(notification_queue, "NEXT_AFTER_NS", 0)
    _, notes = wait_in_board(tmp_path, monkeypatch, [], meet_original)
    assert ["it stays out" in note for note in notes] == [False, True] * count
