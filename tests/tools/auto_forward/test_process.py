"""The parts of the forwarding process: its hold, and its rules for addresses."""

from __future__ import annotations

import pytest

from appliance.forwarding import Cause, Undelivered
from appliance.times.nanoseconds import TIME_MAX
from appliance.tools.auto_forward.messages import LENGTH, Hold, decode_for_node, framed
from appliance.tools.auto_forward.process import HELD_SERIES_MAX, bounded
from appliance.tools.auto_forward.settings import connector_of, settings_of
from appliance.tools.forward.receiver import Failure, try_receiver
from raftberry.internal.v1.forwarding_pb2 import StoredReceiver
from tests.tools.forward.receiver import line_receiver


@pytest.mark.parametrize("count", [HELD_SERIES_MAX - 1, HELD_SERIES_MAX, HELD_SERIES_MAX + 5])
def test_a_hold_is_bounded_and_covers_every_series(count: int) -> None:
    first_ns = {("s", f"m{number}"): 10_000 - number for number in range(count)}
    message = framed(Hold("centre", bounded(Undelivered(7, TIME_MAX, first_ns))))
    hold = decode_for_node(message[LENGTH.size :]).undelivered
    named = hold.series_ns
    assert len(named) == min(count, HELD_SERIES_MAX)
    assert all(min(named.get(names, TIME_MAX), hold.common_ns) <= time for names, time in first_ns.items())
    assert (hold.common_ns == TIME_MAX) == (count <= HELD_SERIES_MAX)


@pytest.mark.parametrize(("allows", "failure"), [(True, None), (False, Failure(Cause.ADDRESS_REFUSED))])
def test_loopback_gets_no_request_in_a_cluster_that_spans_machines(allows: bool, failure) -> None:
    with line_receiver() as server:
        receiver = settings_of(StoredReceiver(url=server.url)).receiver
        connector = connector_of(receiver, allows_loopback=allows)
        assert try_receiver(receiver, connector) == failure
        assert bool(server.requests) == allows
    assert ("this very machine" in connector.refusal) != allows
