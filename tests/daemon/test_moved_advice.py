"""A card in another board that stays out."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from appliance.config.load import load
from appliance.daemon import moved_board
from appliance.daemon.assembly import Serving
from appliance.model import ClusterId, MachineId, Member, MemberId
from appliance.state import StateMachine
from appliance.storage.directory import DataDirectory


@pytest.fixture
def card(tmp_path: Path) -> Iterator[DataDirectory]:
    with DataDirectory.open(
        tmp_path, name="pi-1", machine_id=MachineId("old"), founders=(), draw_member_id=lambda: 1
    ) as made:
        yield made


def put_into_board(card: DataDirectory, other_port: int) -> moved_board.MovedBoard:
    members = [
        Member(MemberId(1), "pi-1", 1, "127.0.0.1:7441"),
        Member(MemberId(2), "pi-2", 2, f"127.0.0.1:{other_port}"),
    ]
    card.set_cluster(ClusterId(1), members)
    serving = SimpleNamespace(
        config=load(
            path=None, environment={}, flags={"storage.data": str(card.path), "node.name": "pi-1"}
        ).listening(""),
        directory=card,
        stopped=asyncio.Event(),
        peer_server=SimpleNamespace(),
        trust=SimpleNamespace(peer_credentials=None),
    )
    return moved_board.MovedBoard(cast(Serving, serving), MachineId("new"), serving.stopped.set)


async def test_a_card_that_stays_out_accepts_none_of_its_logins(
    card: DataDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    stored = StateMachine()
    monkeypatch.setattr(moved_board, "state_with_log", lambda *_: stored)
    assert put_into_board(card, 9).state is stored
    card.mark_removed("its original has run meanwhile")
    assert put_into_board(card, 9).state is not stored
