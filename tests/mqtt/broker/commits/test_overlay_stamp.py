"""The stamp with which a fallback spools: the last operation that it knows, or the end of its own earlier epoch."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from appliance.mqtt.broker.commits import overlay
from appliance.state.broker.stamps import END_OF_EPOCH, Stamp
from raftberry.internal.v1.command_pb2 import ChangeBroker, Operation
from raftberry.internal.v1.settings_pb2 import ServingNode

ME, OTHER, BOOT = 1, 2, 5


def naming(member_id: int, boot_count: int) -> Operation:
    operation = Operation()
    operation.change_settings.name_serving.CopyFrom(
        ServingNode(member_id=member_id, boot_count=boot_count, epoch=4)
    )
    return operation


WRITE = Operation(change_broker=ChangeBroker(epoch=4, sequence=11))


@pytest.mark.parametrize(
    ("member_id", "boot_count", "tail", "stamp"),
    [
        pytest.param(ME, BOOT - 1, [], Stamp(3, END_OF_EPOCH), id="an earlier boot served"),
        pytest.param(ME, BOOT, [], Stamp(3, 10), id="this boot may write again"),
        pytest.param(OTHER, BOOT - 1, [], Stamp(3, 10), id="another node may write on"),
        pytest.param(ME, BOOT - 1, [naming(OTHER, 1), WRITE], Stamp(4, 11), id="a successor has written"),
        pytest.param(OTHER, 1, [naming(ME, BOOT - 1), WRITE], Stamp(4, END_OF_EPOCH), id="named in the log"),
        pytest.param(OTHER, 1, [naming(ME, BOOT - 1)], Stamp(3, 10), id="the naming may be truncated"),
    ],
)
def test_only_an_epoch_of_an_earlier_boot_is_known_to_be_over(
    monkeypatch, member_id, boot_count, tail, stamp
):
    monkeypatch.setattr(overlay, "uncommitted_operations", lambda *_: tail)
    core = Mock(boot_count=BOOT, me=SimpleNamespace(member_id=ME))
    core.state.settings.serving = ServingNode(member_id=member_id, boot_count=boot_count, epoch=3)
    core.state.settings.epoch, core.state.broker.sequence = 3, 10
    spool = Mock(contents=SimpleNamespace(retained={}))
    assert overlay.RetainedOverlay(core, spool, is_named=False).stamp == stamp
