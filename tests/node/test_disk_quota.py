"""The default quota: half of the smallest disk of a voter. A configured one stays what it is."""

from __future__ import annotations

from dataclasses import replace

import pytest

from appliance.limits import GIB
from appliance.node.disk_quota import quota_of_disk
from appliance.node.options import DROP_OLDEST, NodeOptions
from appliance.node.space import Space
from appliance.storage.store import StorePages
from tests.node.harness import cluster

DEFAULT = NodeOptions(store_bytes_max=30 * GIB, is_quota_of_disk=True, disk_quota_bytes=30 * GIB)


@pytest.mark.parametrize(
    ("disk", "quota"), [(None, 8), (4, 8), (16, 8), (18, 9), (96, 48), (98, 48), (4_000, 48)]
)
def test_the_default_is_half_of_the_disk_within_bounds(disk: int | None, quota: int) -> None:
    assert quota_of_disk(None if disk is None else disk * GIB) == quota * GIB


def test_the_smallest_disk_sets_the_default_and_not_a_configured_quota() -> None:
    options = DEFAULT
    space = Space(lambda: options)
    assert space.quota_bytes == 30 * GIB
    space.disk_quotas_bytes = [40 * GIB, 14 * GIB]
    assert space.quota_bytes == 14 * GIB
    options = replace(DEFAULT, is_quota_of_disk=False)
    assert space.quota_bytes == 30 * GIB


@pytest.mark.parametrize(("own", "other"), [(30, 14), (14, 30), (14, 14)])
def test_a_disk_that_is_too_small_for_the_store_sets_no_quota(own: int, other: int) -> None:
    space = Space(lambda: replace(DEFAULT, when_full=DROP_OLDEST, store_bytes_max=own * GIB))
    space.disk_quotas_bytes = [other * GIB]
    space.store_bytes = 14 * GIB
    assert space.wants_less()
    space.store_bytes += 1
    assert not space.wants_less()
    assert space.refusal() == ""


@pytest.mark.parametrize(("other", "quota"), [(9, 14), (14, 14), (15, 15)])
def test_a_store_that_fits_no_disk_is_full(other: int, quota: int) -> None:
    space = Space(lambda: replace(DEFAULT, store_bytes_max=14 * GIB))
    space.disk_quotas_bytes = [other * GIB]
    space.store_bytes = 16 * GIB
    assert space.quota_bytes == quota * GIB
    assert "raise storage.size_max" in space.refusal()


def test_room_ends_at_the_quota_or_where_the_disk_is_full() -> None:
    space = Space(lambda: replace(DEFAULT, store_bytes_max=100 * GIB))
    space.store_bytes = 80 * GIB
    assert space.capacity_bytes() == 5 * GIB
    pages = StorePages(80 * GIB, 80 * GIB, 0)
    space.disk.observe(DEFAULT.disk_free_bytes_min + 7, pages)
    assert space.capacity_bytes() == 7
    space.disk.observe(0, pages)
    assert space.capacity_bytes() == 0


def test_the_leader_learns_what_the_followers_disks_allow() -> None:
    with cluster() as made:
        leader = made.elect()
        for machine in (leader, *made.followers):
            machine.core.options = DEFAULT
        made.followers[0].core.options = replace(DEFAULT, store_bytes_max=9 * GIB, disk_quota_bytes=9 * GIB)
        made.run_for(25_000)
        assert leader.core.housekeeping.space.quota_bytes == 9 * GIB
