"""Messages leave a queue in the order of their publication, whatever their QoS."""

from __future__ import annotations

from itertools import product

import pytest

from appliance.mqtt.broker.codec.packets import Will
from appliance.times.nanoseconds import SECOND_NS
from tests.mqtt.broker.sessions.rig import NEVER, Client, Rig, connect_packet


def received(rig: Rig, client: Client) -> list[bytes]:
    payloads = []
    for _ in range(4):
        rig.wait(0.25)
        payloads += [each.payload for each in client.drain()]
    return payloads


@pytest.mark.slow
@pytest.mark.parametrize("expiry_s", [0, NEVER])
@pytest.mark.parametrize("granted", [0, 1, 2])
@pytest.mark.parametrize(("topics", "receive_max"), [("abc", 100), ("aaa", 1)])
def test_a_connected_client_gets_every_mix_in_order(
    topics: str, receive_max: int, granted: int, expiry_s: int
) -> None:
    rig = Rig()
    window = b"\x21" + receive_max.to_bytes(2)
    client = rig.subscriber("#", options=granted, client_id="c", expiry_s=expiry_s, properties=window)
    for mix in product((0, 1, 2), repeat=3):
        publisher = rig.connect()
        publisher.send(
            *(
                publisher.publish_packet(topics[place], b"m%d" % place, qos=qos, packet_id=1 + place)
                for place, qos in enumerate(mix)
            )
        )
        assert received(rig, client) == [b"m0", b"m1", b"m2"], mix
    assert rig.broker.statistics().queued_messages == 0


@pytest.mark.parametrize("is_moved", [False, True])
@pytest.mark.parametrize("was_sent", [False, True])
def test_a_client_that_returns_gets_its_queue_in_order(was_sent: bool, is_moved: bool) -> None:
    rig = Rig()
    client = rig.subscriber("#", options=2, client_id="c", expiry_s=NEVER)
    if not was_sent:
        client.disconnect()
    for topic, payload, qos in (("lamp", b"ON", 2), ("lamp", b"OFF", 1), ("bell", b"ring", 1)):
        rig.connect().publish(topic, payload, qos=qos)
    rig.wait(1)
    if is_moved:
        rig.move()
    assert received(rig, rig.connect("c", expiry_s=NEVER)) == [b"ON", b"OFF", b"ring"]


def test_without_a_majority_a_message_with_qos_2_holds_up_only_its_topic() -> None:
    rig = Rig()
    client = rig.subscriber("#", options=2)
    rig.has_majority = False
    for topic, payload, qos in (("lamp", b"ON", 2), ("lamp", b"OFF", 0), ("bell", b"ring", 1)):
        rig.connect().publish(topic, payload, qos=qos)
    assert received(rig, client) == [b"ring"]
    rig.connect().publish("bell", b"again")
    assert client.payloads() == [b"again"]
    rig.has_majority = True
    assert received(rig, client) == [b"ON", b"OFF"]


def test_a_client_that_leaves_while_messages_wait_for_their_turn_leaves_none_behind() -> None:
    rig = Rig()
    client = rig.subscriber("a", options=2)
    rig.has_majority = False
    for qos in (2, 0, 1):
        rig.connect().publish("a", qos=qos)
    client.vanish()
    rig.has_majority = True
    rig.wait(1)
    assert (rig.broker.statistics().queued_messages, rig.broker.statistics().queued_bytes) == (0, 0)


@pytest.mark.parametrize("expiry_s", [0, NEVER])
@pytest.mark.parametrize("granted", [1, 2])
def test_messages_that_wait_for_a_majority_take_no_space_in_the_window(granted: int, expiry_s: int) -> None:
    rig = Rig()
    client = rig.subscriber("#", options=granted, client_id="c", expiry_s=expiry_s, properties=b"\x21\0\1")
    rig.has_majority = False
    for topic, payload, qos in (
        ("lamp", b"ON", 2),
        ("lamp", b"OFF", 1),
        ("fan", b"2", 2),
        ("bell", b"ring", 1),
    ):
        rig.connect().publish(topic, payload, qos=qos)
    assert received(rig, client) == [b"ring"]
    rig.has_majority = True
    assert [each for each in received(rig, client) if each != b"2"] == [b"ON", b"OFF"]
    assert rig.broker.statistics().queued_messages == 0


def test_messages_that_wait_for_a_majority_keep_their_order_through_a_reconnect() -> None:
    rig = Rig()
    options = {"expiry_s": NEVER, "properties": b"\x21\0\1"}
    rig.subscriber("a", options=1, client_id="c", **options)
    rig.has_majority = False
    for number, qos in enumerate((1, 1, 2, 1)):
        rig.connect().publish("a", b"m%d" % number, qos=qos)
    client = rig.connect("c", **options)
    assert received(rig, client) == [b"m0", b"m1"]
    rig.has_majority = True
    assert received(rig, client) == [b"m2", b"m3"]


def test_only_a_message_that_may_have_waited_through_a_hang_is_dated_at_its_start(monkeypatch):
    arrivals, convert = {}, Rig._convert

    def noting(rig, message):
        arrivals[message.topic] = message.arrived_ns
        return convert(rig, message)

    monkeypatch.setattr(Rig, "_convert", noting)
    rig = Rig()
    old, hung_ns = rig.connect("old", will=Will("old/will", b"", 0, False)), rig.now_ns
    rig.now_ns += 5 * SECOND_NS
    old.publish("old")
    hasty = Client(rig)
    hasty.send(connect_packet("hasty"), hasty.publish_packet("hasty"))
    new = rig.connect("new", will=Will("new/will", b"", 0, False))
    new.publish("new")
    assert arrivals == {"old": hung_ns, "hasty": hung_ns, "new": rig.now_ns}
    old.vanish()
    new.vanish()
    assert (arrivals["old/will"], arrivals["new/will"]) == (hung_ns, rig.now_ns)
