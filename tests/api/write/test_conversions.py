"""The conversion of a write does not depend on how far the node has applied the log."""

from __future__ import annotations

from appliance import features
from appliance.api.write.conversions import Conversions
from appliance.node.access.access import EVERYONE
from raftberry.v1.reading_pb2 import Readings
from tests.api.write.writing import WritingNode, request_of


def test_a_node_that_has_applied_nothing_takes_text():
    raw = request_of(Readings(sensor="door", metric="state", text_value=["open"]))
    operation = Conversions(WritingNode(features.FIRST)).convert_now(raw, EVERYONE)
    assert operation.write_batch.texts == [b"open"]
