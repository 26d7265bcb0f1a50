"""The node in memory."""

import pytest

from tests.memory_node import memory_node


@pytest.fixture
async def node(request):
    """Yield a cluster of one. An indirect parameter gives its NodeOptions."""
    async with memory_node(options=getattr(request, "param", None)) as running:
        yield running
