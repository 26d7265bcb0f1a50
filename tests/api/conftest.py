"""The real node in memory, and its client port."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from tests.api.harness import Api, serving
from tests.memory_node import MemoryNode, memory_node


@pytest.fixture
async def node() -> AsyncIterator[MemoryNode]:
    async with memory_node() as running:
        yield running


@pytest.fixture
async def api(node: MemoryNode) -> AsyncIterator[Api]:
    async with serving(node) as served:
        yield served
