"""The TCP options of connections between nodes."""

import errno
import socket

import pytest

from appliance.peers.dialling import set_tcp_options
from appliance.peers.wire import PeerOptions


def test_a_connection_slows_down_at_a_loss_whatever_the_systems_default():
    with socket.socket() as connection:
        set_tcp_options(connection, PeerOptions())
        algorithm = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, 16).rstrip(b"\0")
    assert algorithm in (b"cubic", b"reno")


@pytest.mark.parametrize(
    ("allowed", "expected"), [([b"reno", b"cubic"], [b"cubic"]), ([b"reno"], [b"reno"]), ([], [])]
)
def test_the_best_allowed_algorithm_is_chosen_and_the_other_options_are_set(allowed, expected):
    chosen = []

    class Restricted(socket.socket):
        def setsockopt(self, level, option, value):
            if (level, option) != (socket.IPPROTO_TCP, socket.TCP_CONGESTION):
                super().setsockopt(level, option, value)
            elif value in allowed:
                chosen.append(value)
            else:
                raise OSError(errno.EPERM, "Operation not permitted")

    with Restricted() as connection:
        set_tcp_options(connection, PeerOptions(keepalive_timeout_s=7))
        assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 7_000
    assert chosen == expected
