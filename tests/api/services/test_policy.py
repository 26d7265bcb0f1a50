"""PolicyService as a client sees it."""

from __future__ import annotations

from unittest.mock import patch

import pytest
from grpc import StatusCode

from appliance.rpc.methods import (
    DELETE_POLICY,
    LIST_POLICIES,
    SET_POLICY,
)
from appliance.state.retention.policies import Policy, RollUp
from raftberry.v1 import policy_pb2
from tests.api.harness import Api, reason_of

HOUR = 3_600 * 10**9


async def test_a_policy_is_set_listed_and_deleted(api: Api) -> None:
    roll_ups = [{"width_nano": 5 * HOUR, "keep_nano": 600 * HOUR}, {"width_nano": 3 * HOUR}]
    wanted = policy_pb2.Policy(sensor="greenhouse", metric="*", keep_nano=90 * HOUR, roll_ups=roll_ups)
    await api.call(SET_POLICY, policy=wanted)
    answer = await api.call(SET_POLICY, policy={"sensor": "*", "metric": "*", "keep_nano": 60 * HOUR})
    assert (answer.index, answer.term) == (api.node.state.position.index, 1)
    expected = Policy("greenhouse", "*", 90 * HOUR, (RollUp(3 * HOUR, 0), RollUp(5 * HOUR, 600 * HOUR)))
    assert api.node.state.retention.policies.policies["greenhouse", "*"] == expected

    with patch.object(api.node, "retention_lag", return_value="clocks"):
        listed = await api.call(LIST_POLICIES)
    assert [(one.sensor, one.keep_nano, len(one.roll_ups)) for one in listed.policies] == [
        ("*", 60 * HOUR, 0),
        ("greenhouse", 90 * HOUR, 2),
    ]
    assert (listed.held, listed.index) == ("clocks", answer.index)

    await api.call(DELETE_POLICY, sensor="greenhouse", metric="*")
    assert [one.sensor for one in (await api.call(LIST_POLICIES)).policies] == ["*"]


async def test_a_policy_names_its_globs(api: Api) -> None:
    error = await api.refusal(SET_POLICY, policy={"sensor": "a", "keep_nano": 1})
    assert error.code() is StatusCode.INVALID_ARGUMENT
    assert "policy.metric" in error.details()
    assert reason_of(error)[0]


@pytest.mark.parametrize(
    ("roll_up", "zone", "words"),
    [
        (policy_pb2.RollUp(step="1d"), "Europe/Roma", "do you mean Europe/Rome"),
        (policy_pb2.RollUp(step="daily"), "", "is not a width"),
        (policy_pb2.RollUp(step="13mo"), "UTC", "a second to 366 days"),
        (policy_pb2.RollUp(step="1d", width_nano=10**9), "", "give one of them"),
        (policy_pb2.RollUp(width_nano=10**9), "Europe/Rome", "without a roll-up that has a step"),
    ],
)
async def test_a_wrong_calendar_writes_nothing(
    api: Api, roll_up: policy_pb2.RollUp, zone: str, words: str
) -> None:
    wanted = policy_pb2.Policy(sensor="a", metric="b", roll_ups=[roll_up], time_zone=zone)
    assert words in (await api.refusal(SET_POLICY, policy=wanted)).details()
    assert not api.node.operations
