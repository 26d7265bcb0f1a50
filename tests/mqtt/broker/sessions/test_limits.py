"""Each limit at its edge, and work in slices."""

from __future__ import annotations

import tracemalloc
from collections.abc import Callable

import pytest

from appliance import limits
from appliance.limits import KIB, MIB, TOPIC_LEVELS_MAX
from appliance.mqtt.broker.sessions import router, subscriptions
from appliance.mqtt.broker.sessions.connection import INPUT_BYTES_MAX
from appliance.mqtt.broker.sessions.counts import CLIENT_ID_BYTES_MAX, Refusal
from appliance.mqtt.broker.sessions.rights import Rights
from appliance.rpc.methods import DELETE_MQTT_CLIENTS, DELETE_RETAINED
from appliance.state.broker.bounds import DELIVERY_BYTES
from tests.mqtt.broker.codec import client_packets as wire
from tests.mqtt.broker.sessions.rig import (
    DISCONNECT,
    NEVER,
    PUBACK,
    PUBREC,
    Client,
    Rig,
    Will,
    connect_packet,
)

QUOTA = b"\x97"


def reason_of(client: Client) -> bytes:
    assert client.connack is not None
    assert client.is_closed == (client.connack.reasons != b"\0")
    return client.connack.reasons


def test_every_refusal_has_a_text() -> None:
    assert all(refusal.text for refusal in Refusal)


def test_at_the_limit_of_connections_only_a_takeover_gets_in() -> None:
    rig = Rig(connections_max=2)
    clients = [rig.connect(name) for name in "abc"]
    assert [reason_of(client) for client in clients] == [b"\0", b"\0", QUOTA]
    assert (reason_of(rig.connect("d", version=4)), reason_of(rig.connect("a"))) == (b"\3", b"\0")
    clients[1].vanish()
    assert (reason_of(rig.connect("c")), rig.counts.refusals) == (b"\0", {Refusal.CONNECTIONS: 2})


def test_at_the_limit_of_sessions_known_clients_and_clean_ones_get_in() -> None:
    rig = Rig(sessions_max=2)
    assert [reason_of(rig.connect(name, expiry_s=9)) for name in "abc"] == [b"\0", b"\0", QUOTA]
    assert reason_of(rig.connect("a", expiry_s=9, is_clean=True)) == reason_of(rig.connect("c")) == b"\0"
    rig.wait(1)
    assert rig.counts.refusals == {Refusal.SESSIONS: 1}
    answers = []
    rig.broker.answer_owner(DELETE_MQTT_CLIENTS.request(selection={"client_id": "b"}), answers.append)
    rig.wait(1)
    assert (answers[0].deleted_count, reason_of(rig.connect("d", expiry_s=9))) == (1, b"\0")


@pytest.mark.parametrize("bounds", [{"wills_max": 2}, {"will_bytes_max": 16}])
def test_a_will_beyond_the_limit_refuses_its_connection(bounds: dict[str, int]) -> None:
    rig = Rig(**bounds)
    assert [reason_of(rig.connect(name, will=Will())) for name in "abca"] == [b"\0", b"\0", QUOTA, b"\0"]
    rig.wait(1)
    assert rig.counts.refusals == {Refusal.WILLS: 1}


def test_a_client_id_has_a_limit() -> None:
    rig = Rig()
    assert [reason_of(rig.connect("x" * (CLIENT_ID_BYTES_MAX + more))) for more in (0, 1)] == [b"\0", b"\x85"]
    assert rig.counts.refusals == {Refusal.CLIENT_ID_SIZE: 1}


def test_a_topic_with_too_many_levels_counts_as_a_limit() -> None:
    rig = Rig()
    for more in (0, 1):
        rig.connect("c").publish("/".join("x" * (TOPIC_LEVELS_MAX + more)), b"1")
    assert rig.counts.refusals == {Refusal.TOPIC_LEVELS: 1}
    (refused,) = rig.counts.arrivals.report().refusals
    assert (refused.sender.client, refused.reason) == ("c", "limit")


@pytest.mark.parametrize("bounds", [{"subscriptions_max": 2}, {"subscription_bytes_max": 2}])
def test_a_subscription_beyond_the_limit_is_refused_alone(bounds: dict[str, int]) -> None:
    rig = Rig(**bounds)
    client = rig.connect("c", expiry_s=9)
    assert client.subscribe("a", "b", "c", "a") == b"\0\0\x97\0"
    assert rig.connect("c").subscribe("c") == b"\0"
    rig.wait(1)


@pytest.mark.parametrize(("limit", "pattern"), [("SHARED_MAX", "$share/{}/a"), ("WILDCARD_MAX", "{}/#")])
def test_subscriptions_that_may_all_match_one_message_have_limits(
    limit: str, pattern: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(subscriptions, limit, 2)
    client = Rig().connect()
    assert client.subscribe(*map(pattern.format, "abc"), "a") == b"\0\0\x97\0"
    client.send(wire.unsubscribe([pattern.format("a")], properties=b""))
    client.take()
    assert client.subscribe(pattern.format("c")) == b"\0"


@pytest.mark.parametrize("bounds", [{"retained_max": 2}, {"retained_bytes_max": 4}])
def test_a_retained_message_beyond_the_limit_is_not_acknowledged_as_stored(bounds: dict[str, int]) -> None:
    rig = Rig(**bounds)
    watcher, client, old = rig.subscriber("c"), rig.connect(), rig.connect("old", version=4)
    for topic in "abca":
        client.publish(topic, qos=1, retain=True)
    assert [each.reasons for each in client.take()] == [b"\x10", b"\x10", QUOTA, b"\x10"]
    old.publish("c", qos=1, retain=True)
    assert (old.take(), old.is_closed, watcher.take()) == ([], True, [])
    client.publish("c", b"1", retain=True)
    rig.wait(1)
    assert (watcher.payloads(), rig.reading_count, rig.counts.refusals) == ([b"1"], 1, {Refusal.RETAINED: 3})


def test_a_value_that_cannot_be_retained_leaves_no_older_one() -> None:
    rig = Rig(retained_bytes_max=4)
    for payload in (b"old", b"newer"):
        rig.connect().publish("a", payload, retain=True)
    assert rig.subscriber("a").payloads() == []


def test_packet_ids_without_their_pubrel_have_a_limit() -> None:
    rig = Rig(held_ids_max=2)
    client = rig.connect("c", expiry_s=9)
    for packet_id in (1, 2, 3, 1):
        client.publish("a", qos=2, packet_id=packet_id)
    assert [each.reasons for each in client.take()] == [b"", b"", QUOTA, b""]
    client = rig.connect("c")
    client.publish("a", qos=2)
    assert client.take_one(PUBREC).reasons == b""


def test_the_places_of_qos_2_that_wait_for_a_majority_have_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(router, "DEFERRED_DELIVERIES_MAX", 2)
    rig = Rig()
    watcher, client = rig.subscriber("a"), rig.connect()
    rig.has_majority = False
    for packet_id in (1, 2, 3):
        client.publish("a", qos=2, packet_id=packet_id)
    rig.has_majority = True
    rig.wait(1)
    assert (client.kinds(), len(watcher.take())) == ([PUBREC, PUBREC, DISCONNECT], 2)


def test_a_full_queue_keeps_its_oldest_messages_and_costs_nobody_else() -> None:
    rig = Rig(queued_max=3)
    rig.subscriber("a", options=1, client_id="absent", expiry_s=NEVER).disconnect()
    slow, quick, publisher = rig.subscriber("a"), rig.subscriber("a"), rig.connect()
    slow.slow_down()
    payloads = [b"1", b"2", b"3", b"4"]
    for payload in payloads:
        publisher.publish("a", payload, qos=1)
    slow.catch_up()
    assert (publisher.kinds(), quick.payloads(), slow.payloads()) == ([PUBACK] * 4, payloads, payloads[:3])
    rig.move()
    assert rig.connect("absent", expiry_s=NEVER).payloads() == payloads[:3]
    assert rig.counts.refusals == {Refusal.QUEUE: 2}


def test_a_slow_client_that_fills_all_queues_keeps_no_message_from_another() -> None:
    size_bytes = DELIVERY_BYTES + len("a") + KIB
    rig = Rig(queued_bytes_max=20 * size_bytes)
    rig.subscriber("a", options=1, client_id="slow", expiry_s=NEVER)
    publisher = rig.connect()
    for _ in range(21):
        publisher.publish("a", bytes(KIB), qos=1)
    assert (rig.stored.sessions.queued_bytes, rig.counts.refusals) == (
        20 * size_bytes,
        {Refusal.QUEUE_MEMORY: 1},
    )
    client = rig.subscriber("b", options=2, client_id="here", expiry_s=NEVER)
    publisher.publish("b", b"on", qos=2)
    assert [(each.payload, each.qos) for each in client.drain()] == [(b"on", 1)]


def test_the_slowest_subscriber_is_disconnected_when_memory_is_full() -> None:
    rig = Rig(queued_bytes_max=MIB)
    slowest, slow, quick, publisher = (
        rig.subscriber("#"),
        rig.subscriber("b"),
        rig.subscriber("#"),
        rig.connect(),
    )
    slowest.slow_down()
    slow.slow_down()
    for topic in "b" + "a" * 20:
        publisher.publish(topic, bytes(100 * KIB))
        assert rig.broker.statistics().queued_bytes <= MIB
    slow.catch_up()
    assert (slowest.is_closed, len(slow.take()), len(quick.take())) == (True, 1, 21)
    assert (rig.counts.refusals, rig.broker.statistics().queued_bytes) == ({Refusal.SLOW_SUBSCRIBER: 1}, 0)


def test_slow_subscribers_share_a_large_message() -> None:
    rig = Rig()
    clients = [rig.subscriber("a") for _ in range(100)]
    for client in clients:
        client.space_bytes = KIB
    rig.connect().publish("a", bytes(1_000 * KIB))
    assert max(len(client.unread) for client in clients) <= 16 * KIB
    assert 1_000 * KIB < rig.broker.statistics().queued_bytes < MIB


def test_a_client_that_takes_no_answers_is_not_read_and_times_out() -> None:
    rig = Rig()
    returns, stuck = rig.connect(), rig.connect(keepalive_s=2)
    for client in (returns, stuck):
        client.slow_down()
        client.send(wire.PINGREQ * 12_000)
        assert not client.is_reading
    rig.wait(4)
    returns.catch_up()
    assert (len(returns.take()), returns.is_reading, stuck.is_closed) == (12_000, True, True)


def test_unfinished_packets_have_a_limit_and_the_largest_goes() -> None:
    rig = Rig()
    clients = [rig.connect() for _ in range(INPUT_BYTES_MAX // (1_000 * KIB) + 1)]
    packet = clients[0].publish_packet("a", bytes(1_001 * KIB))
    for client in clients:
        client.send(packet[: 1_000 * KIB + (client is clients[3])])
    assert [client for client in clients if client.is_closed] == [clients[3]]
    assert (clients[3].take_one(DISCONNECT).reasons, rig.counts.refusals) == (
        QUOTA,
        {Refusal.INPUT_MEMORY: 1},
    )


@pytest.mark.slow
def test_an_idle_connection_takes_a_few_kibibytes() -> None:
    rig = Rig()
    tracemalloc.start()
    try:
        for number in range(200):
            rig.subscriber(f"cmnd/{number}/#", client_id=f"device {number}", will=Will(f"tele/{number}/LWT"))
        size_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size_bytes < 200 * 12 * KIB


def largest_slice(rig: Rig, progress: Callable[[], int]) -> int:
    """Do all work while each step takes half a millisecond. Return the most progress in one slice."""
    rig.look_ns = 500_000
    largest = 0
    while rig.is_awake:
        before = progress()
        rig.work()
        largest = max(largest, progress() - before)
    rig.look_ns = 0
    return largest


@pytest.mark.slow
def test_more_retained_messages_than_a_queue_holds_reach_one_subscriber_in_slices() -> None:
    rig = Rig()
    publisher, client = rig.connect(), rig.connect()
    count = limits.QUEUED_MESSAGES_MAX + 1
    publisher.send(*(publisher.publish_packet(f"t/{number}", retain=True) for number in range(count)))
    client.connection.receive(wire.subscribe(["#"], properties=b""))
    assert largest_slice(rig, lambda: rig.counts.sent) <= 300
    assert (len({each.topic for each in client.take() if each.retain}), rig.counts.refusals) == (count, {})


def test_a_long_subscribe_is_done_in_slices() -> None:
    rig = Rig()
    client = rig.connect("c", expiry_s=9)
    client.connection.receive(wire.subscribe([f"t/{number}/#" for number in range(500)], properties=b""))
    assert largest_slice(rig, lambda: rig.broker.statistics().subscriptions) <= 2
    assert client.take()[0].reasons == bytes(500)


@pytest.mark.slow
def test_a_message_for_many_subscribers_is_sent_in_slices() -> None:
    rig = Rig()
    clients = [rig.subscriber("a") for _ in range(limits.BROKER_CONNECTIONS_MAX)]
    clients[0].connection.receive(clients[0].publish_packet("a"))
    assert largest_slice(rig, lambda: rig.counts.sent) <= 6
    assert all(client.payloads() == [b"x"] for client in clients)


@pytest.mark.slow
def test_a_long_queue_is_restored_and_sent_in_slices() -> None:
    rig = Rig()
    rig.subscriber("a", options=1, client_id="c", expiry_s=NEVER).disconnect()
    publisher = rig.connect()
    payloads = [b"m%d" % number for number in range(2_500)]
    publisher.send(*(publisher.publish_packet("a", payload, qos=1) for payload in payloads))
    rig.begin()
    client = Client(rig)
    client.connection.receive(connect_packet("c", expiry_s=NEVER))
    assert largest_slice(rig, lambda: rig.broker.statistics().queued_messages + rig.counts.sent) <= 300
    assert [each.payload for each in client.drain()] == payloads


@pytest.mark.parametrize(
    ("sent_bytes", "topic"), [(4, ""), (8, ""), (100, "camera/1: "), (2 * MIB, "camera/1: ")]
)
def test_a_packet_past_the_limit_is_named_with_its_topic_if_that_has_come(
    sent_bytes: int, topic: str
) -> None:
    rig = Rig()
    client = rig.connect("c", version=4)
    client.send(client.publish_packet("camera/1", bytes(MIB))[:sent_bytes])
    example = f"client c: {topic}a packet has 1,048,590 bytes, and the limit is 1,048,576"
    assert (client.is_closed, rig.counts.examples) == (True, {Refusal.PACKET_SIZE: example})


@pytest.mark.parametrize(
    "packet",
    [
        wire.subscribe("a" * (limits.BROKER_FILTERS_PER_PACKET_MAX + 1), properties=b""),
        wire.unsubscribe("a" * (limits.BROKER_FILTERS_PER_PACKET_MAX + 1), properties=b""),
        wire.publish("t", properties=wire.user_property("", "") * (limits.BROKER_PROPERTIES_MAX + 1)),
    ],
    ids=["subscribe", "unsubscribe", "properties"],
)
def test_too_many_filters_or_properties_count_as_a_limit(packet: bytes) -> None:
    rig = Rig()
    client = rig.connect()
    client.send(packet)
    assert (client.take_one(DISCONNECT).reasons, rig.counts.refusals) == (QUOTA, {"packet_items": 1})


@pytest.mark.parametrize("is_dismissed", [False, True])
def test_clients_that_leave_at_once_do_not_queue_their_wills_for_each_other(is_dismissed: bool) -> None:
    rig = Rig()
    rig.users["other"] = Rights("other")
    watcher = rig.subscriber("will", user="other")
    clients = [rig.subscriber("will", will=Will()) for _ in range(50)]
    if is_dismissed:
        rig.broker.drop_user("")
    else:
        for client in clients:
            client.connection.lost()
    rig.look_ns = 100_000
    while rig.is_awake:
        rig.work()
        assert rig.broker.statistics().queued_messages <= len(clients)
    assert len(watcher.payloads()) == len(clients)


@pytest.mark.parametrize("bounds", [{"retained_max": 5}, {"retained_bytes_max": 10}])
def test_retained_messages_near_their_limit_are_a_problem(bounds: dict[str, int]) -> None:
    rig = Rig(**bounds)
    for topic in "abcd":
        assert not rig.broker.problems()
        rig.connect().publish(topic, retain=True)
    assert "take 80 % of their limit" in rig.broker.problems()[0].text
    answers = []
    rig.broker.answer_owner(DELETE_RETAINED.request(selection={"filter": "a"}), answers.append)
    rig.wait(1)
    assert (answers[0].deleted_count, rig.broker.problems()) == (1, [])
