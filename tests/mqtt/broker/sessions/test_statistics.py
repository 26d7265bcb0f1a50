"""The statistics that a broker reports about its contents."""

from __future__ import annotations

from tests.mqtt.broker.sessions.rig import NEVER, Rig


def test_the_statistics_are_complete_from_the_moment_at_which_a_node_begins_to_serve() -> None:
    rig = Rig()
    rig.subscriber("a", options=1, client_id="away", expiry_s=NEVER)
    rig.connect().publish("a", b"1", qos=1, retain=True)
    rig.stop()
    rig.begin()
    first = rig.broker.statistics()
    assert (first.persistent_sessions, first.retained_messages, first.queued_messages) == (1, 1, 1)
    rig.run()
    assert rig.broker.statistics() == first
