"""The output of `mqtt broker`."""

from __future__ import annotations

from raftberry.v1 import mqtt_pb2
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode


def test_the_columns_of_0_2_0_keep_their_places(raftberry: Raftberry, node: ServedNode) -> None:
    node.answers["GetBroker"] = mqtt_pb2.GetBrokerResponse(settings={"on": True}, status={"serving": True})
    assert raftberry("mqtt", "broker", "-o", "csv").out.startswith(
        "broker,node,anonymous,topics,users,address,tls_address,login_required,connections,"
        "persistent_sessions,retained_messages,queued_messages,acknowledge_alone"
    )
