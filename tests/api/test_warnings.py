"""The warnings that need several nodes, or a slow one. The others are in scenarios/commands/warnings.txt."""

from __future__ import annotations

import asyncio

import pytest

from appliance.api.warnings import service
from appliance.rpc.methods import LIST_WARNINGS
from tests.api.harness import Api, serving
from tests.memory_node import memory_cluster


@pytest.mark.parametrize(("size", "codes"), [(2, ["one_voter"]), (3, ["two_voters"]), (4, [])])
async def test_few_remaining_voters_are_named_even_without_a_majority(size: int, codes: list[str]) -> None:
    async with memory_cluster(size) as nodes, serving(nodes[0]) as api:
        with nodes[0].without_majority():
            found = await api.call(LIST_WARNINGS, remove_voter="node-2")
    assert [one.code for one in found.warnings] == codes


async def test_a_search_that_outlasts_the_call_is_ended(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "answer_by_ns", lambda _: 0)
    monkeypatch.setattr(service, "find_only_copies", lambda *_: asyncio.Event().wait())
    assert "too many series" in str(await api.refusal(LIST_WARNINGS))
