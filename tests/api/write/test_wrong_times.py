"""A time in another unit is refused, and another of 1970 is reported, whichever reader parses the request."""

from __future__ import annotations

from contextlib import suppress

import pytest
from grpc import RpcError

from appliance.errors import InvalidArgument
from appliance.ingest.influx.values import YEAR_1970_NS
from appliance.rpc.methods import STREAM_WRITE, WRITE, Method
from raftberry.v1 import reading_pb2
from tests.api.harness import Api
from tests.memory_node import NOW_NS, until


async def write(api: Api, method: Method, times: list[int], **fields: object) -> list[tuple[str, str]]:
    """Write one series for each time, and return the node's refusals."""
    readings = [
        reading_pb2.Readings(sensor="pump", metric=f"m{number}", time_unix_nano=[time], value=[1.0])
        for number, time in enumerate(times)
    ]
    await api.call(method, readings=readings, **fields)
    return [(one.reason, one.detail) for one in api.node.arrivals.report().refusals]


@pytest.mark.parametrize("method", [WRITE, STREAM_WRITE], ids=["unary", "stream"])
@pytest.mark.parametrize(("count", "writes_before"), [(1, 0), (1, 1), (3, 1), (500, 0), (500, 3)])
async def test_one_time_in_milliseconds_refuses_the_request_unless_it_is_imported(
    api: Api, method: Method, count: int, writes_before: int
) -> None:
    for _ in range(writes_before):
        assert not await write(api, method, [NOW_NS] * count)
    times = [*range(-1, count - 2), NOW_NS // 1_000_000]
    before = len(api.node.operations)
    with suppress(RpcError, InvalidArgument):
        await write(api, method, times)
    # The node records a refusal when the call has ended, which may be after the client has its status.
    await until(lambda: api.node.arrivals.report().refusals)
    (refusal,) = api.node.arrivals.report().refusals
    assert f"{times[-1]} is in milliseconds" in refusal.detail
    assert len(api.node.operations) == before
    await write(api, method, times, producer_id="import-" + "0" * 32, sequence=1)
    assert times[-1] in await api.node.readings("pump", f"m{count - 1}")


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize(
    ("time", "is_reported"), [(-1, False), (0, True), (YEAR_1970_NS - 1, True), (YEAR_1970_NS, False)]
)
async def test_only_1970_is_reported(api: Api, count: int, time: int, is_reported: bool) -> None:
    await write(api, WRITE, [NOW_NS] * count)
    assert bool(await write(api, WRITE, [time] * count)) == is_reported
