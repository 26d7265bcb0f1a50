"""Calls are counted by method and code, whatever ends them."""

from __future__ import annotations

from appliance.rpc.methods import (
    GET,
    GET_LATEST,
    GET_STATUS,
    WRITE,
)
from tests.api.harness import Api
from tests.memory_node import until


async def test_calls_are_counted_by_method_and_code(api: Api) -> None:
    await api.call(GET_STATUS)
    with api.node.without_majority():
        await api.refusal(GET, key="k")
    await api.call(GET_LATEST)
    await api.refusal(WRITE)
    # A client has its answer a moment before the call ends.
    await until(lambda: api.server.tally.total() == 4)
    assert dict(api.server.tally) == {
        ("ClusterService/GetStatus", "OK"): 1,
        ("KeyValueService/Get", "UNAVAILABLE"): 1,
        ("ReadingService/GetLatest", "OK"): 1,
        ("ReadingService/Write", "INVALID_ARGUMENT"): 1,
    }
