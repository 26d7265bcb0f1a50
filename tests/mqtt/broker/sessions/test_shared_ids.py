"""Devices that share a client id are named, and one device that reconnects is not."""

from __future__ import annotations

import pytest

from appliance.mqtt.broker.sessions.counts import Refusal
from appliance.mqtt.broker.sessions.shared_ids import IDS_MAX, PROBLEMS_MAX, TAKEOVERS_MIN
from tests.mqtt.broker.sessions.rig import Client, Rig, Will, connect_packet


def connect(rig: Rig, host: str, client_id: str = "DVES_000000", will: Will | None = None) -> Client:
    client = Client(rig, address=f"::ffff:10.0.0.{host}")
    client.send(connect_packet(client_id, will=will))
    return client


def problems_of(rig: Rig) -> list[str]:
    return [problem.text for problem in rig.broker.problems()]


@pytest.mark.parametrize(
    ("hosts", "named"), [("12121", "10.0.0.1 and 10.0.0.2"), ("123123", "10.0.0.2 and 10.0.0.3")]
)
def test_devices_that_throw_each_other_out_are_named_until_they_stop(hosts: str, named: str) -> None:
    rig = Rig()
    for host in hosts:
        assert not problems_of(rig)
        rig.wait(30)
        connect(rig, host)
    (text,) = problems_of(rig)
    assert f"{named} have the client id 'DVES_000000'" in text
    assert rig.counts.refusals == {Refusal.SHARED_CLIENT_ID: 1}
    rig.wait(600)
    assert not problems_of(rig)


def test_two_devices_at_one_address_differ_by_their_wills() -> None:
    rig = Rig()
    for topic in "ababa":
        connect(rig, "1", will=Will(topic))
    assert "several devices at 10.0.0.1 have" in problems_of(rig)[0]


@pytest.mark.parametrize("pause_s", [1, 11], ids=["at once", "as Tasmota does"])
def test_connections_that_look_alike_are_named_only_if_they_take_turns_quickly(pause_s: int) -> None:
    rig = Rig()
    for _ in range(TAKEOVERS_MIN + 1):
        assert not problems_of(rig)
        rig.wait(pause_s)
        connect(rig, "1")
    assert "If it is one device" in problems_of(rig)[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("hosts", "pause_s", "is_closed"),
    [
        ("1" * 30, 15, False),
        ("123456789", 1, False),
        ("1212", 1, False),
        ("121212", 400, False),
        ("12" * 20, 0, True),
    ],
    ids=["restarts", "new addresses", "roams", "roams all day", "closes first"],
)
def test_one_device_that_reconnects_is_no_problem(hosts: str, pause_s: int, is_closed: bool) -> None:
    rig = Rig()
    for host in hosts:
        client = connect(rig, host)
        if is_closed:
            client.connection.lost()
        rig.wait(pause_s)
    assert (problems_of(rig), rig.counts.refusals) == ([], {})


@pytest.mark.slow
def test_many_shared_ids_make_few_problems() -> None:
    rig = Rig()
    for number in range(IDS_MAX + 1):
        for host in "12121":
            connect(rig, host, str(number))
    assert len(problems_of(rig)) == PROBLEMS_MAX + 1
    assert f"({IDS_MAX - PROBLEMS_MAX})" in problems_of(rig)[-1]
