"""An invite is announced with the client port of its node."""

from __future__ import annotations

from unittest import mock

import pytest

from appliance.cli.cluster import invite
from appliance.util.units import Duration
from raftberry.v1 import access_pb2


@pytest.mark.parametrize(
    ("host", "port"),
    [("pi-1", 7440), ("pi-1:8000", 8000), ("fd00::1", 7440), ("fd00::a", 7440), ("[fd00::1]:8000", 8000)],
)
def test_the_end_of_an_ipv6_address_is_not_taken_for_a_port(host: str, port: int) -> None:
    discovery = mock.MagicMock()
    with mock.patch.multiple(
        invite, discovery=discovery, parse_invite=mock.Mock(), primary_address=mock.Mock()
    ):
        invite._advertise(host, access_pb2.CreateInviteResponse(host=host), Duration(0))
    assert discovery.advertised.call_args.args[2] == port
