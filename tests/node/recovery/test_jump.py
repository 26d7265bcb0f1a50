"""A restored or recovered cluster uses no index and no revision of the one that it replaces."""

from __future__ import annotations

import contextlib
import io

import pytest

from appliance.model import MachineId
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.recovery.force_new_cluster import examine
from appliance.node.recovery.jump import JUMP_MIN, jump_ahead, jump_of
from appliance.node.recovery.restoring import restore
from appliance.node.recovery.stored_backup import state_with_log
from appliance.storage.directory import DataDirectory
from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from tests.node.recovery.backups import a_backup, a_header, a_node, a_state
from tests.node.recovery.founders import (
    LAST,
    NEW,
    PowerCut,
    check_recovered,
    force,
    make_founder,
    open_directory,
)

YEAR_NS = 365 * DAY_NS


def state_of(directory):
    with directory.store.snapshot() as checkpoint:
        return state_with_log(checkpoint, directory.journal, None)


def restored(path, *, age_s=0, set_aside=None):
    now_ns = a_header().time_unix_nano + age_s * SECOND_NS
    restore(
        BackupReader(io.BytesIO(a_backup(a_state()[1]))), path, a_node(), set_aside=set_aside, now_ns=now_ns
    )
    with DataDirectory.open_as_found(path) as directory:
        return state_of(directory)


def test_a_restore_jumps_ahead_and_keys_keep_their_revisions(tmp_path):
    state = restored(tmp_path / "data")
    assert (state.position.index, state.revision) == (5 + JUMP_MIN, 1 + JUMP_MIN)
    assert state._tables.keys.records["mode"].mod_revision == 1


@pytest.mark.slow
def test_a_second_restore_passes_the_first_by_the_clock_or_by_its_directory(tmp_path):
    first = restored(tmp_path / "a", age_s=60)
    elsewhere = restored(tmp_path / "b", age_s=120)
    without_clock = restored(tmp_path / "a", age_s=-(10**9), set_aside="discarded.1")
    for later, ahead in ((elsewhere, 6_000), (without_clock, JUMP_MIN)):
        assert later.position.index - first.position.index == later.revision - first.revision == ahead


@pytest.mark.parametrize("age_years", [-1, 0, 1, 19, 20, 57, 200])
def test_a_hundred_restores_stay_far_below_the_bits_of_a_bookmark(age_years):
    index = 0
    for _ in range(100):
        index += jump_of(index, age_ns=age_years * YEAR_NS, earlier_index=index)
    assert 100 * JUMP_MIN <= index < 2**40 / 3


@pytest.mark.slow
@pytest.mark.parametrize("commits", [0, 1, 2, 3])
def test_a_recovery_jumps_ahead_and_keeps_its_whole_log_wherever_it_is_cut_off(
    tmp_path, monkeypatch, commits
):
    make_founder(tmp_path)
    force(tmp_path, NEW)
    with open_directory(tmp_path) as directory, monkeypatch.context() as patched:
        left = iter(range(commits))
        for kind in (type(directory.store), type(directory.journal)):

            def commit(self, batch, commit=kind.commit):
                if next(left, None) is None:
                    raise PowerCut
                return commit(self, batch)

            patched.setattr(kind, "commit", commit)
        with contextlib.suppress(PowerCut):
            jump_ahead(directory, now_ns=0)
    for _start in range(2):
        with open_directory(tmp_path) as directory:
            jump_ahead(directory, now_ns=0)
    check_recovered(tmp_path, removed=["b", "c"])
    with open_directory(tmp_path) as directory:
        state, jump = state_of(directory), 2 * JUMP_MIN if commits == 2 else JUMP_MIN
        assert (examine(directory).last.index, state.revision) == (LAST + 1 + jump, 6 + jump)
        assert state.key_count == 6


def test_a_log_with_other_voters_does_not_jump(tmp_path):
    make_founder(tmp_path)
    with open_directory(tmp_path) as directory:
        last = examine(directory).last
        directory.renew_cluster(NEW, directory.identity.members[:1], 2, machine_id=MachineId("m1"), last=last)
        jump_ahead(directory, now_ns=0)
        assert (examine(directory).last, directory.identity.is_jump_pending) == (last, True)
