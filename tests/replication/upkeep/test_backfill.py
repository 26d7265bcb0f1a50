"""A node computes missing summaries in the background, and rebuilds damaged ones without a quarantine."""

from __future__ import annotations

from unittest.mock import patch

import numpy as np
import pytest

from appliance.replication.integrity import scrub
from appliance.replication.options import NodeOptions
from appliance.state import StateMachine, StateOptions
from appliance.storage.store import StoreBatch
from appliance.times.nanoseconds import HOUR_NS, MILLISECOND_NS
from appliance.tsdb.compaction.summarize import check_summaries
from appliance.tsdb.format.summaries import (
    decode_summaries,
    decode_summary_key,
    encode_summaries,
    format_of,
)
from tests.replication.harness import Cluster, Machine, cluster, put
from tests.state.fakes import write

pytestmark = pytest.mark.slow


def checkpoint(made: Cluster, machine: Machine) -> None:
    machine.core.submit(put(), made.clock.now_ns + 10**10, lambda _: None)
    made.run_for(500)
    machine.core.checkpoint(lambda _: None)
    made.run_for(500)


def fill(made: Cluster) -> Machine:
    leader = made.elect()
    for begin in range(0, 60_000, 20_000):
        times = np.arange(begin, begin + 20_000) * 10 * MILLISECOND_NS
        operation = write(times, np.random.default_rng(begin).normal(size=len(times)))
        leader.core.submit(operation, made.clock.now_ns + 10**10, lambda _: None)
    checkpoint(made, leader)
    return leader


def summaries_of(machine: Machine) -> list[tuple[bytes, bytes]]:
    with machine.core.store.snapshot() as reader:
        found = list(reader.scan("summaries"))
        assert all(check_summaries(reader, *record)[0] for record in found)
        return found


def restart_without_summaries(made: Cluster) -> Machine:
    machine = fill(made)
    store = machine.core.store
    deletes = [("summaries", key) for key, _ in summaries_of(machine)]
    with store.snapshot() as reader:
        position = StateMachine.restore(reader, StateOptions()).position
    store.commit(StoreBatch(position=position, deletes=deletes))
    return made.restart(1)


def test_a_store_without_summaries_gets_them_and_then_rests() -> None:
    with cluster(size=1) as made:
        machine = restart_without_summaries(made)
        made.elect()
        assert [format_of(key) for key, _ in summaries_of(machine)] == [3]
        with patch.object(machine.core.store, "commit") as commit:
            made.run_for(60_000)
        assert not commit.called


def test_a_store_that_is_short_of_space_gets_no_summaries_until_it_has_room() -> None:
    with cluster(size=1) as made:
        machine = restart_without_summaries(made)
        machine.core.reconfigure(NodeOptions(store_bytes_max=machine.core.store.size_bytes()))
        made.elect()
        assert not summaries_of(machine)
        machine.core.reconfigure(NodeOptions())
        made.run_for(1_000)
        assert summaries_of(machine)


def test_missing_summaries_are_found_after_a_checkpoint_once_an_hour() -> None:
    with cluster(size=1) as made:
        leader = fill(made)
        before = summaries_of(leader)
        store = leader.core.store
        store.commit(StoreBatch(store.checkpoint(), delete_prefixes=[("summaries", b"")]))
        checkpoint(made, leader)
        assert not summaries_of(leader)
        made.clock.now_ns += HOUR_NS
        made.elect()
        checkpoint(made, leader)
        assert summaries_of(leader) == before


@pytest.mark.parametrize("damage", ["checksum", "number"])
def test_the_scrub_has_a_damaged_summary_rebuilt_and_the_node_goes_on(
    damage: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scrub, "SLICE_ROWS", 3)
    with cluster(size=1) as made:
        leader = fill(made)
        leader.core.scrub.progress.ended_wall_ns = 0
        made.run_for(120_000)
        assert leader.core.scrub.progress.ended_wall_ns
        assert not leader.core.events.counts["summaries_damaged"]
        ((key, record),) = before = summaries_of(leader)
        rows = decode_summaries(key, record)
        _, _, wrong = encode_summaries(
            *decode_summary_key(key), rows._replace(max=np.append(rows.max[:-1], 99))
        )
        if damage == "number":
            leader.core.store.commit(StoreBatch(leader.core.store.checkpoint(), [("summaries", key, wrong)]))
        else:
            leader.disk.corrupt_record("summaries", key)
        leader.core.scrub.progress.ended_wall_ns = 0
        made.run_for(120_000)
        assert leader.core.events.counts["summaries_damaged"] == 1
        assert leader.core.scrub.progress.ended_wall_ns
        assert not leader.core.out_of_service_reason
        assert summaries_of(leader) == before
