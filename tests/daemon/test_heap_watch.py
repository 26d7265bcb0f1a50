"""A large node returns its free heap to the system as it grows."""

from types import SimpleNamespace

import pytest

from appliance.daemon import heap_watch
from appliance.daemon.heap_watch import GROWTH_BYTES, LARGE_BYTES, LARGE_POLL_S, SMALL_POLL_S, HeapWatch
from appliance.limits import MIB


@pytest.fixture
def heap(monkeypatch):
    heap = SimpleNamespace(live_bytes=0, free_bytes=MIB)
    monkeypatch.setattr(heap_watch, "memory_bytes", lambda: heap.live_bytes + heap.free_bytes)
    monkeypatch.setattr(heap_watch, "give_back", lambda: setattr(heap, "free_bytes", 0))
    return heap


@pytest.mark.parametrize(
    ("excess_bytes", "free_bytes", "poll_s"),
    [(-1, MIB, SMALL_POLL_S), (0, MIB, SMALL_POLL_S), (1, 0, LARGE_POLL_S)],
)
async def test_only_a_large_node_is_trimmed_and_polled_often(heap, excess_bytes, free_bytes, poll_s):
    heap.live_bytes = LARGE_BYTES + excess_bytes - heap.free_bytes
    assert await HeapWatch().poll() == poll_s
    assert heap.free_bytes == free_bytes


@pytest.mark.parametrize("shrunk_bytes", [0, 50 * MIB])
@pytest.mark.parametrize(("more_bytes", "is_trimmed"), [(-1, False), (0, False), (1, True)])
async def test_a_large_node_is_trimmed_again_when_it_has_grown_from_its_least(
    heap, shrunk_bytes, more_bytes, is_trimmed
):
    watch = HeapWatch()
    heap.live_bytes = 2 * LARGE_BYTES
    await watch.poll()
    heap.live_bytes -= shrunk_bytes
    await watch.poll()
    heap.free_bytes = GROWTH_BYTES + more_bytes
    await watch.poll()
    assert (heap.free_bytes == 0) == is_trimmed
