"""A follower that stores entries and applies none, as with a hung store, needs no memory for each commit."""

from __future__ import annotations

import pytest

from tests.alarms.clusters import submit
from tests.replication.harness import cluster, put


def test_small_commits_share_one_record_of_the_backlog(monkeypatch: pytest.MonkeyPatch) -> None:
    with cluster() as made:
        made.elect()
        core = made.followers[0].core
        core.engine.hold_apply(is_held=True)
        monkeypatch.setattr(core.engine, "hold_apply", lambda is_held: None)
        for _ in range(20):
            submit(made, put())
            made.run_for(200)
        assert core.log.durable_index - core.engine.applied_index >= 20
        assert len(core.pipeline._unapplied) <= 1
