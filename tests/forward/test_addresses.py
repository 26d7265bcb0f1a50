"""The forwarding process's rules for addresses."""

from __future__ import annotations

import pytest

from appliance.forward.auto.settings import connector_of, settings_of
from appliance.forward.receiver import Failure, try_receiver
from appliance.forwarding import Cause
from raftberry.internal.v1.forwarding_pb2 import StoredReceiver
from tests.forward.receiver import line_receiver


@pytest.mark.parametrize(("allows", "failure"), [(True, None), (False, Failure(Cause.ADDRESS_REFUSED))])
def test_loopback_gets_no_request_in_a_cluster_that_spans_machines(allows: bool, failure) -> None:
    with line_receiver() as server:
        receiver = settings_of(StoredReceiver(url=server.url)).receiver
        connector = connector_of(receiver, allows_loopback=allows)
        assert try_receiver(receiver, connector) == failure
        assert bool(server.requests) == allows
    assert ("this very machine" in connector.refusal) != allows
