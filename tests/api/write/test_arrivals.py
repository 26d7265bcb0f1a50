"""The reasons that the arrivals give for refused writes by gRPC."""

from unittest.mock import Mock

from grpc import StatusCode

from appliance.api.write.arrivals import note_refusal
from appliance.node.status.arrivals import Reason, Sender, Way


def test_a_sequence_that_is_too_old_is_past_a_limit() -> None:
    arrivals, sender = Mock(), Sender(Way.GRPC)
    note_refusal(arrivals, sender, StatusCode.OUT_OF_RANGE, "too old")
    arrivals.note_refusal.assert_called_once_with(sender, Reason.LIMIT, "too old")
