"""The disk space that each kind of operation needs or frees, which decides whether a full disk refuses it."""

from __future__ import annotations

from contextlib import suppress

import pytest

from appliance.errors import NotApplied, Overloaded
from appliance.limits import MIB
from appliance.replication.space.needs import deletes_readings, frees_space, needs_space
from raftberry.internal.v1.command_pb2 import Operation
from tests.memory_node import memory_cluster

# tests/state/broker divides change_broker by its changes. Without any, it needs space.
NEEDS_SPACE = {
    *("write", "write_one", "write_batch", "write_gathered", "change_broker"),
    *("put", "set_series", "set_discovery", "set_feeds", "add_origins"),
}
DELETES_READINGS = {"delete_series", "delete_listed_series", "delete_readings", "drop_readings"}
FREES_SPACE = {*DELETES_READINGS, "delete", "expire"}
# The cluster's own work, and what an owner needs to get out of a full disk or to hear of it.
NEITHER = {
    *("found", "verify_state", "raise_feature_level", "change_settings", "change_forwarding", "transact"),
    *("create_token", "revoke_token", "create_invite", "consume_invite", "revoke_invite", "change_logins"),
    *("set_policy", "delete_policy", "mark_roll_ups", "roll_up", "set_zone", "confirm_time"),
    *("set_alarm", "delete_alarm", "set_alarm_target", "delete_alarm_target", "mute_alarm"),
    *("turn_alarms", "take_notices", "close_notices", "report_node"),
    *("set_owner_fields", "change_views", "set_prices", "set_device_change", "change_corrections"),
    "change_handovers",
}
# No node proposes `write_listed`, which only stored logs hold.
KINDS = [field.name for field in Operation.DESCRIPTOR.oneofs[0].fields if field.name != "write_listed"]
OPERATIONS = {kind: Operation(**{kind: {}}) for kind in KINDS}


def test_every_kind_of_operation_needs_space_frees_it_or_does_neither() -> None:
    assert sorted(OPERATIONS) == sorted([*NEEDS_SPACE, *FREES_SPACE, *NEITHER])
    for is_of_class, kinds in (
        (needs_space, NEEDS_SPACE),
        (frees_space, FREES_SPACE),
        (deletes_readings, DELETES_READINGS),
    ):
        assert {kind for kind, operation in OPERATIONS.items() if is_of_class(operation)} == kinds


@pytest.mark.parametrize("asked", [0, 1], ids=["leader", "follower"])
@pytest.mark.slow
async def test_a_leader_with_a_full_disk_refuses_exactly_what_needs_space(asked: int) -> None:
    refused = set()
    async with memory_cluster(2) as nodes:
        nodes[0].core.housekeeping.observe_disk(MIB)
        for kind, operation in OPERATIONS.items():
            # The state machine refuses most of these empty operations, but only after their commit.
            with suppress(NotApplied):
                try:
                    await nodes[asked].commit(Operation.FromString(operation.SerializeToString()))
                except Overloaded:
                    refused.add(kind)
        committed = {operation.WhichOneof("kind") for operation in nodes[0].operations}
    assert (refused, committed) == (NEEDS_SPACE, FREES_SPACE | NEITHER)


@pytest.mark.parametrize(
    ("put", "is_refused"),
    [
        ({"key": "lock", "ttl_seconds": 5, "value": bytes(256)}, False),
        ({"key": "lock", "ttl_seconds": 5, "value": bytes(257)}, True),
        ({"key": "lock"}, True),
        ({"key": "valve", "ttl_seconds": 5}, True),
    ],
)
def test_of_all_transactions_that_put_only_those_of_a_lock_pass_a_full_disk(
    put: dict, is_refused: bool
) -> None:
    operation = Operation(transact={"conditions": [{"key": "lock", "is_of_creation": True}], "puts": [put]})
    assert (needs_space(operation), frees_space(operation)) == (is_refused, False)
