"""What a cluster refuses of alarms while a member may still run 0.9.0."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance import features
from appliance.errors import Overloaded
from appliance.state.alarms.operations import mute_alarm, set_alarm, set_alarm_target
from appliance.state.alarms.rules import Target
from appliance.state.settings.operations import set_cluster_name
from raftberry.internal.v1.command_pb2 import Operation
from tests.mqtt.recording import ticking_node
from tests.state.alarms.home import FREEZER, MINUTE

PUSHOVER = Target("phone", "pushover", "https://api.pushover.net/1/messages.json?priority=2")


async def test_only_what_the_old_release_lacks_waits_for_the_upgrade() -> None:
    new = [
        set_alarm(replace(FREEZER, then=("ben",), after_ns=MINUTE)),
        set_alarm_target(PUSHOVER),
        mute_alarm("freezer", sensor="s", for_ns=MINUTE),
        set_cluster_name("Lake"),
        Operation(create_token={"mute": True}),
        Operation(change_logins={"create_link": {"may_mute": True}}),
    ]
    old = [
        set_alarm(FREEZER),
        set_alarm_target(replace(PUSHOVER, kind="ntfy")),
        mute_alarm("freezer", sensor="s"),
        mute_alarm("freezer", for_ns=MINUTE),
        Operation(create_token={"operator": True}),
        Operation(change_logins={"create_link": {"read_only": True}}),
    ]
    async with ticking_node(level=features.V0_9) as node:
        for operation in new:
            with pytest.raises(Overloaded, match="needs feature level 20"):
                node.core.membership.levels.check(operation)
        for operation in old:
            node.core.membership.levels.check(operation)
