"""What a user's filters allow, and what happens when a user changes."""

from __future__ import annotations

import pytest

from appliance.mqtt.broker.sessions.counts import Refusal
from appliance.mqtt.broker.sessions.rights import Rights
from appliance.node.access.tokens import TOKEN_PREFIX
from tests.mqtt.broker.sessions.rig import DISCONNECT, NEVER, PUBACK, Rig, Will
from tests.state.broker.changes import contents_of


@pytest.fixture
def rig() -> Rig:
    rig = Rig()
    rig.users["wall"] = Rights("wall", publish=("wall/#",), subscribe=("lamps/#", "wall/+"))
    return rig


@pytest.mark.parametrize(("version", "reason"), [(5, b"\x87"), (4, b"")])
def test_a_message_outside_the_filters_has_no_effect(rig: Rig, version: int, reason: bytes) -> None:
    watcher, client = rig.subscriber("#"), rig.connect("c", version=version, user="wall")
    client.publish("lamps/1", b"1", qos=1, retain=True)
    assert client.take_one(PUBACK).reasons == reason
    client.publish("wall/1", b"2", qos=1)
    assert (watcher.payloads(), rig.reading_count, len(rig.stored.retained)) == ([b"2"], 1, 0)
    assert rig.counts.examples == {Refusal.NOT_AUTHORIZED: "client c: lamps/1"}


@pytest.mark.parametrize(
    ("action", "topic", "has_remedy"),
    [
        ("publish", "lamps/1", True),
        ("publish", "$aws/lamp", True),
        ("publish", "$SYS/uptime", False),
        ("subscribe", "$SYS/uptime", True),
        ("subscribe", "$share/g/secret", True),
    ],
)
def test_a_refused_topic_is_shown_with_a_remedy_if_one_exists(rig, monkeypatch, action, topic, has_remedy):
    shown: list[str] = []
    monkeypatch.setattr(type(rig.counts.arrivals), "note_refusal", lambda *call, **_: shown.append(call[-1]))
    getattr(rig.connect("c", version=4, user="wall"), action)(topic)
    assert topic in shown[0]
    assert ("sudo raftberry mqtt user set wall --all-topics" in shown[0]) is has_remedy


def test_a_subscription_must_lie_within_one_filter(rig: Rig) -> None:
    rig.connect().publish("secret", retain=True)
    client = rig.connect(user="wall")
    reasons = client.subscribe(
        "lamps/+/state", "#", "secret", "wall/#", "$share/g/lamps/1", "$share/lamps/secret"
    )
    assert (reasons, client.take()) == (b"\x00\x87\x87\x87\x00\x87", [])


def test_a_will_outside_the_filters_refuses_the_connection(rig: Rig) -> None:
    client = rig.connect(user="wall", will=Will("lamps/1"))
    assert client.connack is not None
    assert (client.connack.reasons, client.is_closed) == (b"\x87", True)


@pytest.mark.parametrize(
    ("topic", "is_allowed"),
    [
        ("$SYS/broker/uptime", False),
        ("$share/g/a", False),
        ("$SYS/broker/connection/b/state", True),
        ("$a", True),
    ],
)
def test_no_client_publishes_in_the_name_of_the_broker(topic: str, is_allowed: bool) -> None:
    assert Rights().may_publish(topic) == is_allowed


def test_the_same_client_id_of_another_user_is_another_client(rig: Rig) -> None:
    watcher = rig.subscriber("wall/will")
    owner = rig.subscriber(
        "lamps/1", options=1, client_id="c", user="wall", expiry_s=NEVER, will=Will("wall/will")
    )
    other = rig.connect("c", expiry_s=NEVER, is_clean=True)
    other.publish("lamps/1", qos=1)
    assert (other.kinds(), owner.is_closed, watcher.take()) == ([PUBACK], False, [])
    rig.move()
    assert rig.connect("c", expiry_s=NEVER).payloads() == []
    assert rig.connect("c", expiry_s=NEVER, user="wall").payloads() == [b"x"]


@pytest.mark.parametrize("is_serving", [True, False])
def test_a_deleted_user_loses_connections_and_sessions_and_its_wills_are_sent(
    rig: Rig, is_serving: bool
) -> None:
    client = rig.subscriber(
        "lamps/1", client_id="c", user="wall", expiry_s=NEVER, will=Will("wall/will", retain=True)
    )
    other = rig.connect()
    rig.wait(1)
    del rig.users["wall"]
    if is_serving:
        client.connection.receive(client.publish_packet("wall/1", retain=True))
        rig.broker.drop_user("wall")
        rig.run()
        assert (client.take_one(DISCONNECT).reasons, client.is_closed, other.is_closed) == (
            b"\x98",
            True,
            False,
        )
    else:
        rig.move()
    rig.wait(62)
    assert [change.WhichOneof("kind") for change in contents_of(rig.stored)] == ["set_retained"]
    assert (rig.subscriber("wall/will").payloads(), rig.counts.refusals) == ([b"gone"], {})


def test_a_will_outside_the_new_filters_of_its_user_is_not_sent(rig: Rig) -> None:
    watcher = rig.subscriber("#")
    rig.connect("c", user="wall", will=Will("wall/will"))
    rig.users["wall"] = Rights("wall", publish=("lamps/#",))
    rig.broker.drop_user("wall")
    rig.run()
    assert (watcher.take(), rig.counts.refusals) == ([], {Refusal.NOT_AUTHORIZED: 1})


@pytest.mark.parametrize(
    ("before", "heard"),
    [
        ("silent", [b"gone", b"here"]),
        ("delayed", [b"gone", b"here"]),
        ("left", [b"here"]),
        ("moved", [b"here"]),
    ],
)
def test_no_old_will_follows_a_device_that_returns_as_another_user(
    rig: Rig, before: str, heard: list[bytes]
) -> None:
    will = Will("wall/state", retain=True, delay_s=5)
    old = rig.connect("c", will=will, keepalive_s=2, expiry_s=10)
    rig.wait(1)
    {"silent": rig.run, "delayed": old.vanish, "left": old.disconnect, "moved": rig.move}[before]()
    watcher = rig.subscriber("wall/state")
    new = rig.connect("c", user="wall", will=will)
    new.publish("wall/state", b"here", retain=True)
    rig.wait(62)
    assert (watcher.payloads(), rig.subscriber("wall/state").payloads()) == (heard, [b"here"])
    assert [change.set_will.user for change in contents_of(rig.stored) if change.HasField("set_will")] == [
        "wall"
    ]
    new.vanish()
    assert watcher.payloads() == [b"gone"]


@pytest.mark.parametrize(("client_id", "topic"), [("d", "lamps/1"), ("c", "wall/1"), ("c", "lamps/1")])
def test_a_will_stays_unless_another_user_has_its_client_id_and_may_use_its_topic(
    rig: Rig, client_id: str, topic: str
) -> None:
    rig.users["lamp"] = Rights("lamp")
    watcher, owner = rig.subscriber("#"), rig.connect("c", will=Will("lamps/1"))
    rig.connect(client_id, user="wall" if client_id == "c" else "lamp", will=Will(topic))
    assert watcher.take() == []
    owner.vanish()
    assert watcher.payloads() == [b"gone"]


@pytest.mark.parametrize("is_serving", [True, False])
def test_a_changed_user_keeps_only_what_its_new_filters_allow(rig: Rig, is_serving: bool) -> None:
    rig.subscriber("lamps/1", "wall/1", options=1, client_id="c", user="wall", expiry_s=NEVER).disconnect()
    for topic in ("lamps/1", "wall/1"):
        rig.connect().publish(topic, topic.encode(), qos=1)
    rig.users["wall"] = Rights("wall", subscribe=("wall/#",))
    if is_serving:
        rig.broker.drop_user("wall")
    else:
        rig.move()
    assert rig.connect("c", user="wall", expiry_s=NEVER).payloads() == [b"wall/1"]
    rig.wait(1)
    assert len(rig.stored.sessions.subscriptions) == rig.broker.statistics().subscriptions == 1


def test_a_refused_login_names_no_password_or_token_from_a_wrong_field() -> None:
    rig = Rig()
    rig.connect(f"{TOKEN_PREFIX}hush", user="hush")
    assert rig.counts.examples == {Refusal.LOGIN: f"client {TOKEN_PREFIX}…: no known user, at "}
