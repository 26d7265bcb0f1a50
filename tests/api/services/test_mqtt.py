"""MqttService as a client sees it."""

from __future__ import annotations

from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from grpc import StatusCode, aio

from appliance import features, limits
from appliance.api.services.mqtt import MqttService
from appliance.errors import NoLeader
from appliance.node.access.passwords import PASSWORD_BYTES_MAX, parse_hash
from appliance.rpc.methods import (
    GET_BROKER,
    LIST_MQTT_USERS,
    SET_BROKER,
    SET_MQTT_SOURCE,
    SET_MQTT_USERS,
    Method,
)
from appliance.state.settings.operations import set_broker
from appliance.state.settings.values import BrokerSwitches
from raftberry.v1 import mqtt_pb2
from tests.api.harness import Api, serving
from tests.memory_node import memory_node


def one_user(name: str = "a", *, publish: tuple[str, ...] = (), **secret: Any) -> dict[str, Any]:
    return {"users": [{"user": {"name": name, "publish": publish}, **(secret or {"password": b"hush"})}]}


async def test_only_a_hash_is_stored_and_it_stays_when_the_filters_change(api: Api) -> None:
    await api.call(SET_MQTT_USERS, **one_user())
    await api.call(SET_MQTT_USERS, users=[{"user": {"name": "a", "subscribe": ["b/#"]}}])
    assert not any(b"hush" in one.SerializeToString() for one in api.node.operations)
    assert parse_hash(api.node.state.settings.users["a"].password_hash).matches(b"hush")
    assert list((await api.call(LIST_MQTT_USERS)).users) == [mqtt_pb2.MqttUser(name="a", subscribe=["b/#"])]


async def test_a_user_at_every_limit_is_taken(api: Api) -> None:
    filters = tuple(f"{n}/".ljust(limits.MQTT_TEXT_BYTES_MAX, "x") for n in range(limits.MQTT_FILTERS_MAX))
    name = "ü" * (limits.NAME_BYTES_MAX // 2)
    await api.call(SET_MQTT_USERS, **one_user(name, publish=filters, password=b"x" * PASSWORD_BYTES_MAX))
    assert api.node.state.settings.users[name].publish == filters


@pytest.mark.parametrize(
    ("method", "fields", "words"),
    [
        (SET_BROKER, {"settings": {"on": True, "topics": ["a/#/b"]}}, "is no topic"),
        (SET_BROKER, {"settings": {"topics": ["a"] * (limits.MQTT_FILTERS_MAX + 1)}}, "at most 100"),
        (SET_MQTT_USERS, {}, "0 users"),
        (SET_MQTT_USERS, {"users": one_user()["users"] * (limits.MQTT_USERS_MAX + 1)}, "1001 users"),
        (SET_MQTT_USERS, {"users": one_user()["users"] * 2}, "twice"),
        (SET_MQTT_USERS, one_user(""), "name"),
        (SET_MQTT_USERS, one_user("a\nb"), "name"),
        (SET_MQTT_USERS, one_user("a" * (limits.NAME_BYTES_MAX + 1)), "name"),
        (SET_MQTT_USERS, one_user(publish=("a" * (limits.MQTT_TEXT_BYTES_MAX + 1),)), "at most 400 bytes"),
        (SET_MQTT_USERS, one_user(password=b""), "a password has 1 to"),
        (SET_MQTT_USERS, one_user(password=b"x" * (PASSWORD_BYTES_MAX + 1)), "a password has 1 to"),
        (SET_MQTT_USERS, one_user(password_hash="hush"), "it is no hash"),
        (SET_MQTT_SOURCE, {"url": "mqtt://a:hush/hush@host"}, "write / as %2F"),
        (SET_MQTT_SOURCE, {"url": f"mqtt://a:{'hush' * 1_000}@host"}, "the limit is"),
        (SET_MQTT_SOURCE, {"url": "mqtts://a:hush@host", "ca_pem": "ü"}, "no certificate"),
    ],
)
async def test_wrong_input_writes_nothing_and_shows_no_password(
    api: Api, method: Method, fields: dict[str, Any], words: str
) -> None:
    with pytest.raises(aio.AioRpcError, match=words) as caught:
        await api.call(method, **fields)
    assert caught.value.code() is StatusCode.INVALID_ARGUMENT
    assert "hush" not in str(caught.value)
    assert not api.node.operations


async def test_a_new_user_needs_a_password(api: Api) -> None:
    with pytest.raises(aio.AioRpcError, match="a new one needs a password"):
        await api.call(SET_MQTT_USERS, users=[{"user": {"name": "a"}}])


@pytest.mark.parametrize("level", [features.SPOOL - 1, features.SPOOL])
async def test_a_form_learns_whether_it_may_offer_to_acknowledge_alone(level: int) -> None:
    async with memory_node(level=level) as node, serving(node) as api:
        is_offered = (await api.call(GET_BROKER)).can_acknowledge_alone
        await api.call(SET_BROKER, settings={"on": True, "acknowledge_alone": is_offered})
        assert node.state.settings.broker.acknowledges_alone == (level == features.SPOOL)


async def test_a_node_that_serves_without_a_majority_shows_its_broker_and_deletes_nothing() -> None:
    async with memory_node() as node:
        await node.commit(set_broker(BrokerSwitches(is_on=True)), deadline_ns=None)
        lone = Mock(state=node.state, read_barrier=AsyncMock(side_effect=NoLeader("no leader")))
        lone.name, lone.has_quorum.return_value = "last", False
        status = {"serving": True}
        service = MqttService(lone, lambda: status, None, AsyncMock(return_value="listed"))
        context = Mock(time_remaining=lambda: 5.0)
        shown = await service.GetBroker(mqtt_pb2.GetBrokerRequest(), context)
        assert (shown.node, shown.status.serving) == ("last", True)
        assert await service.ListRetained(mqtt_pb2.ListRetainedRequest(), context) == "listed"
        with pytest.raises(NoLeader):
            await service.DeleteRetained(mqtt_pb2.DeleteRetainedRequest(selection={"filter": "#"}), context)
        status["serving"] = False
        with pytest.raises(NoLeader):
            await service.GetBroker(mqtt_pb2.GetBrokerRequest(), context)
