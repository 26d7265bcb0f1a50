"""The timeouts of `alarm`."""

from __future__ import annotations

import pytest

from appliance.cli.data.alarm_target import TEST_TIMEOUT_S
from appliance.rpc.methods import TEST_ALARM_TARGET
from appliance.state.alarms.operations import set_alarm_target
from raftberry_grpc.connection import Connection
from tests.state.alarms.home import PHONE

TAP = ("alarm", "set", "tap", "water/total")


@pytest.mark.parametrize(("options", "timeout_s"), [((), TEST_TIMEOUT_S), (("--timeout", "10s"), 10.0)])
def test_a_test_waits_longer_unless_a_timeout_is_given(
    raftberry, node, monkeypatch, options: tuple[str, ...], timeout_s: float
) -> None:
    node.commit(set_alarm_target(PHONE))
    timeouts_s = {}
    call = Connection.call

    def noting_call(connection, method, *arguments, **keywords):
        timeouts_s[method.path] = connection.timeout_s
        return call(connection, method, *arguments, **keywords)

    monkeypatch.setattr(Connection, "call", noting_call)
    assert raftberry("alarm", "test", *options).status == 0
    assert timeouts_s[TEST_ALARM_TARGET.path] == timeout_s
