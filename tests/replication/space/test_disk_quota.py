"""The default quota: half of the smallest disk of a voter. A configured one stays what it is."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.limits import GIB
from appliance.replication.options import DROP_OLDEST, NodeOptions
from appliance.replication.space.quota import quota_of_disk
from appliance.replication.space.texts import quota_problem, refusal_text
from appliance.storage.store import StorePages
from tests.replication.harness import cluster
from tests.replication.space.small_disks import changed, observed, space_of

DEFAULT = NodeOptions(store_bytes_max=30 * GIB, is_quota_of_disk=True, disk_quota_bytes=30 * GIB)


@pytest.mark.parametrize(
    ("disk", "quota"), [(None, 8), (4, 8), (16, 8), (18, 9), (96, 48), (98, 48), (4_000, 48)]
)
def test_the_default_is_half_of_the_disk_within_bounds(disk: int | None, quota: int) -> None:
    assert quota_of_disk(None if disk is None else disk * GIB) == quota * GIB


def test_the_smallest_disk_sets_the_default_and_not_a_configured_quota() -> None:
    space = space_of(DEFAULT)
    assert space.quota.size_bytes == 30 * GIB
    others = (40 * GIB, 14 * GIB)
    assert space_of(DEFAULT, disk_quotas_bytes=others).quota.size_bytes == 14 * GIB
    configured = space_of(replace(DEFAULT, is_quota_of_disk=False), disk_quotas_bytes=others)
    assert configured.quota.size_bytes == 30 * GIB


@pytest.mark.parametrize(("own", "other"), [(30, 14), (14, 30), (14, 14)])
@pytest.mark.parametrize("size", [12, 13, 14, 20])
def test_a_smaller_disk_makes_drop_oldest_neither_drop_nor_refuse(own: int, other: int, size: int) -> None:
    space = space_of(replace(DEFAULT, when_full=DROP_OLDEST, store_bytes_max=own * GIB), size * GIB)
    space = changed(space, disk_quotas_bytes=(other * GIB,))
    assert (space.own_excess_bytes, refusal_text(space)) == (0, "")
    assert "new readings replace the oldest" in quota_problem(space)
    space = changed(space, store_bytes=size * GIB + 7)
    assert space.own_excess_bytes == 7


@pytest.mark.parametrize(("other", "quota"), [(9, 14), (14, 14), (15, 15)])
def test_a_store_that_fits_no_disk_is_full(other: int, quota: int) -> None:
    space = space_of(replace(DEFAULT, store_bytes_max=14 * GIB))
    space = changed(space, disk_quotas_bytes=(other * GIB,))
    space = changed(space, store_bytes=16 * GIB)
    assert space.quota.size_bytes == quota * GIB
    assert "raise storage.size_max" in refusal_text(space)


def test_room_ends_at_the_quota_or_where_the_disk_is_full() -> None:
    space = space_of(replace(DEFAULT, store_bytes_max=100 * GIB))
    space = changed(space, store_bytes=80 * GIB)
    assert space.capacity_bytes == 5 * GIB
    pages = StorePages(80 * GIB, 80 * GIB, 0)
    space = observed(space, DEFAULT.disk_free_bytes_min + 7, pages)
    assert space.capacity_bytes == 7
    space = observed(space, 0, pages)
    assert space.capacity_bytes == 0


@pytest.mark.slow
def test_the_leader_learns_what_the_followers_disks_allow() -> None:
    with cluster() as made:
        leader = made.elect()
        for machine in (leader, *made.followers):
            machine.core.reconfigure(DEFAULT)
        made.followers[0].core.reconfigure(
            replace(DEFAULT, store_bytes_max=9 * GIB, disk_quota_bytes=9 * GIB)
        )
        made.run_for(25_000)
        assert leader.core.housekeeping.space.quota.size_bytes == 9 * GIB


@pytest.mark.parametrize("is_quota_of_disk", [False, True])
@pytest.mark.parametrize("size", [12, 14, 20])
def test_a_quota_that_is_lowered_to_the_map_stops_the_growth_and_cuts_nothing(is_quota_of_disk, size):
    lowered = replace(DEFAULT, is_quota_of_disk=is_quota_of_disk, mappable_quota_bytes=14 * GIB)
    space = space_of(replace(lowered, when_full=DROP_OLDEST), size * GIB)
    assert (space.own_excess_bytes, space.excess_bytes, refusal_text(space)) == (0, 0, "")
    space = changed(space, store_bytes=size * GIB + 7)
    assert (space.own_excess_bytes, space.excess_bytes) == (7, 7)
    assert quota_problem(space).endswith("to keep more, give this node more address space")
    assert "refusing writes; give this node more" in refusal_text(space_of(lowered, size * GIB))
