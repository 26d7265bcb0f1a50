"""DeviceService under faults and in a new cluster. The examples are in scenarios/devices/."""

from __future__ import annotations

from typing import Any

import pytest
from grpc import aio

from appliance import limits
from appliance.api.services.devices import SERIES_PER_OPERATION
from appliance.errors import NoLeader
from appliance.rpc.methods import (
    LIST_DESCRIPTIONS,
    LIST_DEVICES,
    SET_DESCRIPTION,
    SET_DEVICE,
)
from appliance.state.operations import set_series
from raftberry.v1 import device_pb2
from tests.api.harness import Api
from tests.tsdb.index.lines import write_lines


async def described(api: Api, **fields: Any) -> list[device_pb2.Description]:
    return [one for response in await api.call(LIST_DESCRIPTIONS, **fields) for one in response.descriptions]


async def devices(api: Api, search: str = "") -> list[tuple[str, str, int]]:
    responses = await api.call(LIST_DEVICES, search=search)
    return [(one.name, one.room, one.series_count) for response in responses for one in response.devices]


async def describe(api: Api, sensor: str, metric: str, /, **fields: Any) -> Any:
    return await api.call(SET_DESCRIPTION, sensor=sensor, metric=metric, **fields)


async def set_device(api: Api, device: str, **fields: Any) -> Any:
    return await api.call(SET_DEVICE, device=device, **fields)


@pytest.mark.slow
async def test_a_large_change_is_checked_whole_and_says_how_far_it_came(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    count = SERIES_PER_OPERATION + 1
    await api.node.commit(write_lines(api.node.state, *(f"m,sensor=s{n:03} value=1" for n in range(count))))
    await api.node.commit(set_series(f"s{count - 1}", "m", unit="C", labels={}))
    api.node.operations.clear()
    api.node.write_errors += [None, None, None, NoLeader("no leader")]
    with pytest.raises(aio.AioRpcError, match="--replace"):
        await describe(api, "*", "*", unit="K")
    monkeypatch.setattr(limits, "OWNER_DESCRIPTIONS_MAX", count - 1)
    with pytest.raises(aio.AioRpcError, match="the globs match more than"):
        await describe(api, "*", "*", name="N")
    assert api.node.operations == []
    monkeypatch.setattr(limits, "OWNER_DESCRIPTIONS_MAX", count)
    assert (await describe(api, "*", "*", unit="K", room="R", replace=True)).device_count == count
    assert {(one.unit, one.room) for one in await described(api)} == {("K", "R")}
    with pytest.raises(aio.AioRpcError, match=f"only the first {SERIES_PER_OPERATION} series were changed"):
        await describe(api, "*", "*", name="N")
