"""The refusals and log lines of a node whose disk is full."""

from __future__ import annotations

import logging

import pytest
from msgspec.structs import replace

from appliance.errors import OutOfSpace, Overloaded
from appliance.limits import MIB
from appliance.replication.options import REFUSE
from appliance.state.operations import delete_series
from appliance.state.retention.policies import drop_readings
from appliance.tsdb.compaction.oldest_readings import Drop
from tests.replication.harness import Machine, cluster
from tests.replication.retention.writing import submit, write
from tests.replication.space.small_disks import DISK_BYTES, SMALL, fill_disk, give_disk

REFUSING = replace(SMALL, when_full=REFUSE)


def refusal_of(machine: Machine) -> Overloaded | None:
    try:
        machine.core.housekeeping.check_space(write([1], [1.0]))
    except Overloaded as error:
        return error
    return None


@pytest.mark.slow
def test_a_second_delete_counts_soon_and_no_outdated_amount_is_named() -> None:
    with cluster(size=1, options=REFUSING) as made:
        leader = made.elect()
        fill_disk(made)
        give_disk(leader, DISK_BYTES - 100_000)
        submit(made, leader, drop_readings([Drop("greenhouse", "t", 1_000_000, False)]))
        made.run_for(300)
        assert "must be freed" in str(refusal_of(leader))
        submit(made, leader, delete_series("*", "*"))
        assert str(refusal_of(leader)).endswith("is being freed, retry later")
        assert type(refusal_of(leader)) is Overloaded
        made.run_for(2_000)
        assert refusal_of(leader) is None


def test_the_log_says_once_when_refusals_begin_and_end(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    with cluster(size=1) as made:
        leader = made.elect()
        for free in (300, 200, 100, 300, 400):
            leader.core.housekeeping.observe_disk(free * MIB)
            made.run_for(1_000)
    began, ended = (record for record in caplog.records if record.name.endswith("space.refusals"))
    assert began.levelno == logging.WARNING
    assert "the disk has 200 MiB free" in began.message
    assert "accepting writes" in ended.message


def test_a_refusal_is_final_at_once_if_nothing_frees_space() -> None:
    with cluster(size=1) as made:
        leader = made.elect()
        leader.core.housekeeping.observe_disk(MIB)
        assert type(refusal_of(leader)) is OutOfSpace


@pytest.mark.parametrize("is_leader_full", [True, False])
@pytest.mark.slow
def test_a_refusal_for_other_nodes_becomes_final_when_it_lasts(is_leader_full: bool) -> None:
    with cluster() as made:
        machines = [made.elect(), *made.followers]
        with_space = machines.pop(1 if is_leader_full else 0)
        for machine in machines:
            machine.core.housekeeping.observe_disk(MIB)
        made.run_for(2_000)
        assert type(refusal_of(with_space)) is not OutOfSpace
        made.run_for(3_000)
        assert type(refusal_of(with_space)) is OutOfSpace
        machines[0].core.housekeeping.observe_disk(300 * MIB)
        made.run_for(1_000)
        assert refusal_of(with_space) is None
