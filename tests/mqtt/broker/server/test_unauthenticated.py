"""Connections without a login are bounded, at the cost of those who use the most."""

from __future__ import annotations

from msgspec import Struct

from appliance.mqtt.broker.server.unauthenticated import UnauthenticatedConnections


class Connection(Struct, eq=False, dict=True):
    host: str
    is_aborted: bool = False

    def abort(self) -> None:
        self.is_aborted = True


def test_above_the_count_the_host_with_the_most_loses_its_oldest() -> None:
    connections = UnauthenticatedConnections(count_max=3)
    made = [Connection(host) for host in "abbc"]
    for each in made[:3]:
        connections.add(each)
    assert not any(each.is_aborted for each in made)
    connections.add(made[3])
    assert [each.is_aborted for each in made] == [False, True, False, False]
    assert (len(connections), connections.dropped_count) == (3, 1)


def test_above_the_bytes_the_largest_goes_and_a_login_frees_its_share() -> None:
    connections = UnauthenticatedConnections(bytes_max=100)
    logged_in, large, small = made = [Connection("a") for _ in range(3)]
    for each in made:
        connections.add(each)
    connections.count_bytes(logged_in, 100)
    connections.remove(logged_in)
    connections.count_bytes(logged_in, 1_000)
    connections.count_bytes(large, 90)
    connections.count_bytes(small, 10)
    assert not any(each.is_aborted for each in made)
    connections.count_bytes(small, 1)
    assert [each.is_aborted for each in made] == [False, True, False]
