"""The entries that a leader forms."""

import pytest

from appliance.errors import Overloaded
from appliance.model import DEFLATED, REGULAR
from appliance.replication.writes import follower_proposals, next_entry, proposals
from appliance.replication.writes.next_entry import BULK_BYTES
from appliance.state import OperationResult
from appliance.state.alarms.operations import close_notices
from appliance.state.operations import put_key
from tests.replication.harness import MILLISECOND_NS, cluster


@pytest.mark.slow
def test_of_large_writes_in_a_flood_only_some_are_deflated():
    with cluster() as made:
        core = made.elect().core
        made.run_for(1_000)

        def entry_type(value_bytes, pause_ms):
            made.run_for(pause_ms)
            outcomes = []
            core.submit(
                put_key("k", bytes(value_bytes)), made.clock.now_ns + 5_000 * MILLISECOND_NS, outcomes.append
            )
            made.run_for(30)
            (outcome,) = outcomes
            ((entry, _, _),) = core.log.read(outcome.index, count_max=1, bytes_max=1 << 20)
            return entry[:1]

        large, small = 2 * BULK_BYTES, BULK_BYTES // 2
        found = [entry_type(large, 0), entry_type(large, 0), entry_type(small, 0), entry_type(large, 100)]
        assert found == [DEFLATED, REGULAR, DEFLATED, DEFLATED]


def test_the_report_of_a_sent_notification_passes_full_queues(monkeypatch):
    monkeypatch.setattr(proposals, "PROPOSALS_PENDING_MAX", 8)
    monkeypatch.setattr(follower_proposals, "PROPOSALS_PENDING_MAX", 4)
    monkeypatch.setattr(next_entry, "ENTRY_OPERATIONS_MAX", 1)
    with cluster() as made:
        leader = made.elect()
        made.run_for(1_000)
        follower = made.followers[0]
        deadline_ns = made.clock.now_ns + 5_000 * MILLISECOND_NS
        report, writes, reports = close_notices([(1, "phone")]), [], []
        for node in (leader, follower) * 8:
            node.core.submit(put_key("k", b""), deadline_ns, writes.append)
        follower.core.submit(report, deadline_ns, reports.append)
        with pytest.raises(Overloaded):
            follower.core.submit(report, deadline_ns, reports.append)
        made.run_for(1_000)
        indexes = [each.index for each in writes if isinstance(each, OperationResult)]
        assert len(indexes) < len(writes)
        assert sum(index > reports[0].index for index in indexes) > 4


@pytest.mark.parametrize("is_flood_forwarded", [False, True])
def test_a_flood_at_one_node_does_not_starve_a_write_at_another(monkeypatch, is_flood_forwarded):
    monkeypatch.setattr(next_entry, "ENTRY_OPERATIONS_MAX", 1)
    with cluster() as made:
        nodes = made.elect(), made.followers[0]
        made.run_for(1_000)
        flooded, other = reversed(nodes) if is_flood_forwarded else nodes
        deadline_ns = made.clock.now_ns + 5_000 * MILLISECOND_NS
        flood, single = [], []

        def write_single(_outcome):
            other.core.submit(put_key("single", b""), deadline_ns, single.append)

        for done in (write_single, *[flood.append] * 20):
            flooded.core.submit(put_key("flood", b""), deadline_ns, done)
        made.run_for(1_000)
        assert single[0].index < flood[10].index
