"""What an acknowledgement means, what goes on without a majority, and what is written."""

from __future__ import annotations

from concurrent.futures import Future

import pytest

from appliance.limits import KIB
from appliance.mqtt.broker.sessions.counts import Refusal
from tests.mqtt.broker.codec import client_packets as wire
from tests.mqtt.broker.sessions.rig import (
    DISCONNECT,
    NEVER,
    PINGRESP,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    PUBREL,
    Rig,
    Will,
    acknowledgement,
)
from tests.state.broker.changes import next_epoch


@pytest.mark.parametrize(("qos", "kind"), [(1, PUBACK), (2, PUBREC)])
def test_an_acknowledgement_waits_for_one_entry_with_reading_retained_value_and_place(
    qos: int, kind: int
) -> None:
    rig = Rig()
    rig.subscriber("a", options=2, client_id="absent", expiry_s=NEVER).disconnect()
    publisher = rig.connect()
    rig.wait(1)
    rig.has_majority = False
    entry_count = rig.entry_count
    publisher.publish("a", b"21", qos=qos, retain=True)
    rig.wait(5)
    assert publisher.kinds() == []
    rig.has_majority = True
    rig.run()
    assert (publisher.kinds(), rig.entry_count) == ([kind], entry_count + 1)
    rig.move()
    assert rig.reading_count == 1
    assert rig.subscriber("a").payloads() == rig.connect("absent", expiry_s=NEVER).payloads() == [b"21"]


def test_acknowledgements_keep_their_order_behind_slow_readings_and_refusals() -> None:
    rig = Rig()
    publisher, client = rig.connect(), rig.subscriber("a")
    pending = rig.pending = Future()
    for packet_id, topic in enumerate(["a", "$SYS/a", "a"], 1):
        publisher.publish(topic, b"1", qos=1, packet_id=packet_id)
    assert (publisher.kinds(), len(client.take())) == ([], 2)
    rig.pending = None
    pending.set_result(None)
    rig.run()
    assert [(each.packet_id, each.reasons) for each in publisher.take()] == [(1, b""), (2, b"\x87"), (3, b"")]


def test_a_message_whose_conversion_fails_is_not_acknowledged() -> None:
    rig = Rig()
    publisher = rig.connect()
    rig.pending = Future()
    publisher.publish("a", b"1", qos=1, packet_id=1)
    rig.pending.set_exception(ZeroDivisionError())
    with pytest.raises(ZeroDivisionError):
        rig.run()
    rig.broker.tick()
    rig.work()
    assert (rig.is_awake, rig.committer.is_idle, publisher.kinds()) == (False, True, [])


def test_a_former_serving_node_acknowledges_nothing() -> None:
    rig = Rig()
    publisher = rig.connect()
    next_epoch(rig.node)
    publisher.publish("a", b"no reading", qos=1)
    rig.wait(2)
    assert publisher.kinds() == []


def test_without_a_majority_clients_connect_subscribe_and_get_qos_0_and_1() -> None:
    rig = Rig()
    rig.has_majority = False
    client, publisher = rig.subscriber("#", options=2, client_id="c", expiry_s=60), rig.connect()
    for qos in (2, 1, 0):
        publisher.publish(f"a/{qos}", b"%d" % qos, qos=qos, packet_id=1 + qos)
    publisher.send(wire.PINGREQ)
    rig.wait(0.5)
    assert ([each.payload for each in client.drain()], publisher.kinds()) == ([b"1", b"0"], [PINGRESP])
    rig.has_majority = True
    rig.wait(1)
    assert ([each.payload for each in client.drain()], publisher.kinds()) == ([b"2"], [PUBREC, PUBACK])
    rig.wait(1)
    rig.move()
    client = rig.connect("c", expiry_s=60)
    rig.connect().publish("a", b"later")
    assert (client.payloads(), rig.reading_count) == ([b"later"], 3)


def test_qos_0_is_stored_within_a_second_and_at_a_stop() -> None:
    rig = Rig()
    publisher = rig.connect()
    entry_count = rig.entry_count
    for _ in range(50):
        publisher.publish("a", b"1")
    rig.wait(1)
    assert (rig.reading_count, rig.entry_count) == (50, entry_count + 1)
    publisher.connection.receive(publisher.publish_packet("a", b"2", retain=True))
    rig.stop()
    assert (rig.reading_count, len(rig.stored.retained), publisher.take_one(DISCONNECT).reasons) == (
        51,
        1,
        b"\x9d",
    )


@pytest.mark.parametrize("is_stored", [False, True])
def test_a_message_with_qos_2_that_is_sent_again_after_a_move_counts_once(is_stored: bool) -> None:
    rig = Rig()
    client, publisher = rig.subscriber("a"), rig.connect("p", expiry_s=60)
    rig.wait(1)
    rig.has_majority = is_stored
    publisher.publish("a", b"1", qos=2)
    got = client.payloads()
    rig.move()
    client, publisher = rig.subscriber("a"), rig.connect("p", expiry_s=60)
    publisher.publish("a", b"1", qos=2)
    assert (publisher.kinds(), got + client.payloads(), rig.reading_count) == ([PUBREC], [b"1"], 1)


def test_pubcomp_waits_until_the_packet_id_is_free_on_every_node() -> None:
    rig = Rig()
    publisher = rig.connect("p", expiry_s=60)
    publisher.publish("a", b"1", qos=2)
    rig.has_majority = False
    publisher.send(acknowledgement(PUBREL, 1) * 2)
    assert publisher.kinds() == [PUBREC]
    rig.has_majority = True
    rig.run()
    assert publisher.kinds() == [PUBCOMP] * 2
    rig.move()
    rig.connect("p", expiry_s=60).publish("a", b"2", qos=2)
    assert rig.reading_count == 2


def test_a_subscriber_with_qos_2_goes_on_after_each_move_where_it_was() -> None:
    rig = Rig()
    rig.subscriber("a", options=2, client_id="c", expiry_s=60).disconnect()
    rig.connect().publish("a", qos=2)
    rig.has_majority = False
    assert rig.connect("c", expiry_s=60).kinds() == []
    rig.move()
    (first,) = rig.connect("c", expiry_s=60).take()
    rig.move()
    client = rig.connect("c", expiry_s=60)
    assert [(each.kind, each.packet_id, each.dup) for each in client.take()] == [
        (PUBLISH, first.packet_id, True)
    ]
    rig.has_majority = False
    client.send(acknowledgement(PUBREC, first.packet_id))
    assert client.kinds() == []
    rig.has_majority = True
    rig.run()
    assert client.kinds() == [PUBREL]
    rig.move()
    assert rig.connect("c", expiry_s=60).kinds() == [PUBREL]


@pytest.mark.parametrize("version", [4, 5])
@pytest.mark.parametrize("is_taken_over", [False, True])
def test_a_reconnect_that_changes_nothing_and_an_idle_broker_write_nothing(
    version: int, is_taken_over: bool
) -> None:
    rig = Rig()
    rig.connect().publish("a/b", qos=1, retain=True)
    counts = []
    for _ in range(3):
        client = rig.subscriber("a/#", options=1, client_id="c", version=version, expiry_s=600, will=Will())
        client.publish("status", b"online", retain=True)
        client.drain()
        rig.wait(70)
        counts.append(rig.entry_count)
        if not is_taken_over:
            client.disconnect()
    assert len(set(counts)) == 1


def test_a_reconnect_after_a_move_writes_nothing() -> None:
    rig = Rig()
    counts = []
    for _ in range(2):
        rig.move()
        entry_count = rig.entry_count
        rig.subscriber("a", client_id="c", expiry_s=600, will=Will())
        rig.wait(70)
        counts.append(rig.entry_count - entry_count)
    assert counts[0] > counts[1] == 0


def test_while_nothing_can_be_stored_messages_pass_in_bounded_memory_and_are_asked_for_again() -> None:
    rig = Rig(waiting_bytes_max=16 * KIB)
    client, publisher = rig.subscriber("a", options=1), rig.connect(will=Will("a"))
    rig.has_majority = False
    publisher.publish("a", b"1", qos=1)
    rig.wait(4)
    for packet_id in range(2, 1_001):
        publisher.publish("a", b"1", qos=1, packet_id=packet_id)
    assert (len(client.drain()), publisher.kinds(), publisher.is_closed) == (1_000, [], False)
    assert rig.committer.waiting_bytes < 17 * KIB
    rig.has_majority = True
    rig.wait(1)
    *acknowledgements, last = publisher.take()
    assert [each.packet_id for each in acknowledgements] == list(range(1, rig.reading_count + 1))
    assert (last.reasons, publisher.is_closed, client.payloads()) == (b"\x89", True, [])
    assert rig.counts.refusals == {Refusal.NOT_STORED: 1_000 - rig.reading_count}


@pytest.mark.slow
@pytest.mark.parametrize("qos", [0, 1])
def test_a_publisher_that_is_faster_than_the_disk_waits_and_loses_nothing(qos: int) -> None:
    rig = Rig(waiting_bytes_max=16 * KIB)
    light, switch, flooder = rig.subscriber("light"), rig.connect(), rig.connect()
    rig.has_majority = False
    flooder.send(*(flooder.publish_packet("flood", b"1", qos=qos, packet_id=n) for n in range(1, 3_001)))
    switch.publish("light", b"on", qos=1)
    assert (flooder.is_reading, light.payloads()) == (False, [b"on"])
    assert rig.counts.received < 1_000
    rig.has_majority = True
    rig.wait(2)
    assert (rig.reading_count, len(flooder.take()), switch.kinds()) == (3_000, 3_000 * qos, [PUBACK])
    assert flooder.is_reading


def test_a_new_subscription_of_a_persistent_session_and_a_new_will_wait_for_no_company() -> None:
    rig = Rig()
    client = rig.connect("c", expiry_s=60, will=Will())
    assert len(rig.stored.wills) == 1
    client.subscribe("a")
    assert len(rig.stored.sessions.subscriptions) == 1
    client.disconnect()
    rig.wait(0.5)
    assert len(rig.stored.wills) == 0
