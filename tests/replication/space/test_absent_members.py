"""The log is kept for a member that is away, as far as there is room, and the status warns of a disk without room."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from appliance.limits import MIB
from appliance.node.status.snapshot_room import snapshot_room_problem
from appliance.replication.options import DROP_OLDEST, REFUSE, NodeOptions
from appliance.replication.space import log_sizes
from appliance.storage.store import StorePages
from tests.replication.harness import Cluster, Machine, cluster
from tests.replication.space.small_disks import observed, space_of, write_turn

OPTIONS = NodeOptions(watch_keep_bytes=0, checkpoint_bytes_min=20_000, journal_bytes_max=200_000)


@contextmanager
def with_one_away(options: NodeOptions, *, after_turns: int = 0) -> Iterator[tuple[Cluster, Machine]]:
    """Yield a cluster, and its member that is cut off. A turn is about 7 kB."""
    with pytest.MonkeyPatch.context() as patch, cluster(options=options) as made:
        patch.setattr(log_sizes, "BUCKET_BYTES", 2_000)
        leader, (away, other) = made.elect(), made.followers
        for turn in range(after_turns):
            write_turn(made, turn)
        made.catch_up()
        for machine in (leader, other):
            made.disconnect(machine.member.member_id, away.member.member_id)
        yield made, away


def return_and_count_snapshots(made: Cluster, away: Machine) -> int:
    made.connect()
    made.run_for(3_000)
    assert away.core.state.position == made.leader.core.state.position
    return away.core.events.counts["installed"]


@pytest.mark.slow
@pytest.mark.parametrize(("turn_count", "snapshot_count"), [(20, 0), (40, 1)])
def test_a_member_needs_a_snapshot_only_if_it_missed_more_than_the_journal_holds(turn_count, snapshot_count):
    with with_one_away(OPTIONS) as (made, away):
        for turn in range(turn_count):
            write_turn(made, turn)
        present = [one for one in made.machines.values() if one is not away]
        assert all(130_000 < one.core.housekeeping.sizes.total_bytes < 220_000 for one in present)
        assert return_and_count_snapshots(made, away) == snapshot_count
        assert all(one.core.housekeeping.sizes.total_bytes < 120_000 for one in present)


@pytest.mark.slow
@pytest.mark.parametrize(("turn_count", "snapshot_count"), [(12, 0), (40, 1)])
def test_a_full_store_keeps_log_for_an_absent_member_within_its_quota_and_takes_writes(
    turn_count, snapshot_count
):
    options = replace(OPTIONS, when_full=DROP_OLDEST, store_bytes_max=700_000, journal_bytes_max=MIB)
    with with_one_away(options, after_turns=90) as (made, away):
        house = made.leader.core.housekeeping
        assert house.space.is_replacing_oldest
        for turn in range(90, 90 + turn_count):
            write_turn(made, turn)
            made.run_for(100)
            assert (
                house.space.measured.store_bytes + house.sizes.total_bytes < options.store_bytes_max + 10_000
            )
        assert return_and_count_snapshots(made, away) == snapshot_count


@pytest.mark.parametrize(
    ("free", "store", "quota", "kept"),
    [
        (20_000, 6_000, 8_000, 256),  # journal.size_max
        (20_000, 7_900, 8_000, 100),  # the quota
        (20_000, 0, 1_000, 214),  # what a full store will leave of the quota, as no file shrinks
        (356, 6_000, 7_000, 100),  # the free space above storage.disk_free_min
        (1_056, 0, 8_000, 100),  # an eighth of a disk that the store may yet fill
        (200, 6_000, 8_000, 0),
    ],
)
def test_the_log_for_an_absent_member_takes_only_what_the_store_leaves(free, store, quota, kept):
    space = space_of(NodeOptions(store_bytes_max=quota * MIB), store * MIB)
    space = observed(space, free * MIB, StorePages(store * MIB, store * MIB, 0))
    assert space.log.bytes_for_absent == kept * MIB


@pytest.mark.parametrize(
    ("free", "store", "begin"),
    [
        (5_000, 4_000, ""),
        (4_999, 4_000, "a snapshot will soon no longer fit"),
        (4_000, 4_000, "a snapshot will soon no longer fit"),
        (3_999, 4_000, "a snapshot no longer fits"),
        (6_800, 6_800, ""),  # the quota lets this store grow no further
    ],
)
def test_the_status_warns_before_a_snapshot_stops_fitting(free, store, begin):
    space = space_of(NodeOptions(store_bytes_max=8_000 * MIB, when_full=REFUSE), store * MIB)
    space = observed(space, free * MIB, StorePages(store * MIB, store * MIB, 0))
    assert snapshot_room_problem(space).partition(" on this disk")[0] == begin
