"""The index of tags is built between writes."""

from __future__ import annotations

import asyncio

import pytest

from appliance.node.reads.indexing import keep_index
from tests.state.fakes import Cluster, write
from tests.tsdb.index.lines import write_lines


@pytest.mark.parametrize(
    ("has_origins", "is_busy", "is_built"), [(True, False, True), (True, True, False), (False, False, False)]
)
async def test_only_an_idle_node_with_origins_builds_the_index(
    has_origins: bool, is_busy: bool, is_built: bool
) -> None:
    node = Cluster()
    node.apply(
        write_lines(node.state, *(f"m,k={number} f=1" for number in range(1_000)), has_origins=has_origins)
    )
    pauses = iter(range(20))

    async def sleep(_: float) -> None:
        if next(pauses, None) is None:
            raise asyncio.CancelledError
        if is_busy:
            node.apply(write([1], [1.0]))

    with pytest.raises(asyncio.CancelledError):
        await keep_index(lambda: node.state, sleep)
    assert node.state.tag_index.is_behind is not is_built
