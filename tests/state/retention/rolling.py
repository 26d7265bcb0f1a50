"""Writes a roll-up to a state."""

from appliance.model import ValueType
from appliance.names.policies import Policy, RollUp
from appliance.state.retention.policies import mark_roll_ups, set_policy
from appliance.times.nanoseconds import DAY_NS, HOUR_NS
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import columns, write

WINDOW = {"mean": 2.0, "min": 1.0, "max": 3.0}


def roll_up(node, sensor):
    node.commit(set_policy(Policy("*", "*", DAY_NS, (RollUp(HOUR_NS, 0),))))
    node.commit(write([10, 20], [1.0, 3.0], sensor, "t"))
    index = node.commit(mark_roll_ups([(sensor, "t")])).index
    made = [columns([0], [value], sensor, f"t@1h.{name}") for name, value in WINDOW.items()]
    made.append(columns([0], [2], sensor, "t@1h.count", value_type=ValueType.INTEGER))
    rolled = command_pb2.RollUpReadings(
        sensor=sensor,
        metric="t",
        width_nano=HOUR_NS,
        mark_index=index,
        rolled_to_unix_nano=HOUR_NS,
        columns=made,
    )
    node.commit(command_pb2.Operation(roll_up=rolled))
