"""The entries that a leader forms."""

import pytest

from appliance.model import DEFLATED, REGULAR
from appliance.node.writes.next_entry import BULK_BYTES
from appliance.state.operations import put_key
from tests.node.harness import MILLISECOND_NS, cluster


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
