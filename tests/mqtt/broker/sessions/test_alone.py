"""The messages that subscribers get from a node that acknowledges alone, and when a spool is merged."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from appliance import features
from appliance.mqtt.broker.commits.committer import Committer
from appliance.mqtt.broker.commits.overlay import RetainedOverlay
from appliance.mqtt.broker.sessions.broker import Broker
from appliance.mqtt.broker.sessions.counts import Refusal
from appliance.mqtt.message import Publication
from appliance.state.operations import raise_feature_level
from appliance.state.settings.operations import set_broker
from appliance.state.settings.values import BrokerSwitches
from tests.ingest.spool.memory import memory_spool
from tests.mqtt.broker.sessions.rig import PUBREC, PUBREL, Rig, acknowledgement
from tests.state.broker import changes as c
from tests.state.broker.test_stamps import merge


@pytest.mark.parametrize(("change", "payload"), [(c.retain("lamp", b"OFF"), b"OFF"), (c.clear("lamp"), b"")])
def test_a_subscriber_gets_the_retained_value_that_a_merge_brings(change, payload: bytes) -> None:
    rig = Rig()
    rig.node.apply(raise_feature_level(features.SPOOL))
    merge(rig.node, (1, 0), c.retain("lamp", b"ON"), c.retain("door", b"open"), writer=8)
    rig.broker = Broker(
        rig,
        rig.committer,
        stored=rig.stored,
        convert=rig._convert,
        wake=rig._wake,
        counts=rig.counts,
        overlay=RetainedOverlay(Mock(state=rig.node.state), memory_spool(rig), is_named=True),
    )
    rig.run()
    hub = rig.connect("hub", expiry_s=60)
    hub.subscribe("#")
    assert sorted(hub.payloads()) == [b"ON", b"open"]
    merge(rig.node, (1, 0), change)
    entry_count = rig.entry_count
    rig.broker.tick()
    rig.run()
    assert [(each.topic, each.payload, each.retain) for each in hub.take()] == [("lamp", payload, False)]
    assert (rig.entry_count, rig.committer.is_idle) == (entry_count, True)


def test_the_queue_of_an_absent_client_does_not_fill_a_lone_node(monkeypatch: pytest.MonkeyPatch) -> None:
    rig = Rig(waiting_bytes_max=100_000)
    sleeper = rig.connect("sleeper", expiry_s=600)
    sleeper.subscribe("t", options=1)
    sleeper.disconnect()
    rig.has_majority = False
    monkeypatch.setattr(Committer, "acknowledges_alone", True)
    for _ in range(30):
        rig.broker._parts.router.route(Publication("t", bytes(4_000), 1), has_readings=False)
        rig.run()
    assert not rig.committer.is_full
    assert rig.counts.refusals[Refusal.QUEUE_ALONE] == 30 - rig.broker.figures().queued_messages < 30


@pytest.mark.parametrize(
    ("options", "is_reconnected", "early"),
    [(2, False, [b"lamp", b"door"]), (2, True, [b"door"]), (1, True, [b"first", b"lamp", b"door"])],
)
def test_only_an_unfinished_delivery_with_qos_2_can_hold_up_its_topic_at_a_lone_node(
    monkeypatch: pytest.MonkeyPatch, options: int, early: list[bytes], *, is_reconnected: bool
) -> None:
    rig = Rig()
    hub = rig.subscriber("#", options=options, client_id="hub", expiry_s=600)
    rig.connect("switch").publish("lamp", b"first", qos=2, packet_id=1)
    (first,) = hub.take()
    rig.has_majority = False
    monkeypatch.setattr(Committer, "acknowledges_alone", True)
    if is_reconnected:
        hub.vanish()
        hub = rig.connect("hub", expiry_s=600)
    else:
        hub.send(acknowledgement(PUBREC, first.packet_id))
    for topic in ("lamp", "door"):
        rig.broker._parts.router.route(Publication(topic, topic.encode(), 0), has_readings=False)
    rig.wait(2)
    assert [packet.payload for packet in hub.take()] == early


def test_a_packet_id_that_was_completed_elsewhere_ends_with_the_first_new_message() -> None:
    rig = Rig()
    rig.node.apply(raise_feature_level(features.SPOOL))
    rig.node.apply(set_broker(BrokerSwitches(is_on=True, acknowledges_alone=True)))
    meter = rig.connect("meter", expiry_s=60)
    for packet_id in (1, 2):
        meter.publish("t", b"7", qos=2, packet_id=packet_id)
    rig.move()
    meter = rig.connect("meter", expiry_s=60)
    for packet_id in (2, 3):
        meter.publish("t", b"7", qos=2, packet_id=packet_id)
    meter.send(acknowledgement(PUBREL, 3))
    assert (rig.reading_count, len(rig.stored.sessions.held_ids)) == (3, 1)
    for packet_id in (1, 2):
        meter.publish("t", b"7", qos=2, packet_id=packet_id)
    assert rig.reading_count == 4
