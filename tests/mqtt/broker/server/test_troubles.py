"""The problems of the broker end when their cause does."""

from __future__ import annotations

from appliance.mqtt.broker.commits.committer import CommitCounts
from appliance.mqtt.broker.server.troubles import OLD_SOURCE_S, Troubles
from appliance.mqtt.broker.sessions.counts import BrokerCounts


def test_a_last_attempt_of_a_deleted_source_is_no_problem_but_a_later_one_is() -> None:
    now_s = 0.0
    troubles = Troubles(BrokerCounts(), CommitCounts(), lambda: now_s)
    troubles.note_own_source()
    troubles.forget_own_source()
    troubles.note_own_source()
    assert not troubles.problems()
    now_s += OLD_SOURCE_S
    troubles.note_own_source()
    assert troubles.problems()
