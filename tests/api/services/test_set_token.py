"""A token from a file is refused where the cluster could not tell that it was revoked."""

from __future__ import annotations

import pytest
from grpc import aio

from appliance import limits
from appliance.rpc.methods import REVOKE_TOKEN, SET_TOKEN
from tests.api.harness import Api, serving
from tests.memory_node import memory_node


async def set_token(api: Api, name: str) -> bool:
    return (
        await api.call(SET_TOKEN, name=name, token=f"rbt1_{name:A>64}", rights={"operator": True})
    ).changed


async def test_at_the_limit_of_revoked_tokens_only_present_ones_can_be_repeated(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "REVOKED_TOKENS_MAX", 1)
    async with memory_node() as node, serving(node) as api:
        assert await set_token(api, "a")
        assert await set_token(api, "b")
        await api.call(REVOKE_TOKEN, name="a")
        assert not await set_token(api, "b")
        with pytest.raises(aio.AioRpcError, match="too many to tell"):
            await set_token(api, "c")
