"""Making a new cluster from one node's directory: after a run that was cut off, and without a checkpoint."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from appliance.consensus import LogImage
from appliance.errors import DataDirectoryRefused
from appliance.model import ClusterId, MachineId
from appliance.node.recovery import force_new_cluster
from appliance.node.recovery.moved_card import adopt_if_alone
from appliance.storage.directory import DataDirectory, discard
from appliance.storage.spool_file import SPOOL_FILE
from tests.node.recovery.founders import (
    FOUNDERS,
    HALF,
    LAST,
    NEW,
    OLD,
    PowerCut,
    check_recovered,
    force,
    make_founder,
    open_directory,
)


def test_the_identity_keeps_the_end_of_the_recovered_log(tmp_path: Path) -> None:
    make_founder(tmp_path)
    force(tmp_path, ClusterId(77))
    with open_directory(tmp_path) as directory:
        assert (directory.identity.recovered_index, directory.identity.recovered_term) == (LAST, 1)


def names(holding: force_new_cluster.Holding) -> list[str]:
    return [member.name for member in holding.configuration.members]


@pytest.mark.parametrize(("has_log", "known"), [(True, ["a", "b", "c"]), (False, ["a"])])
@pytest.mark.slow
def test_a_run_interrupted_after_the_new_identity_is_finished_by_the_next(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_log: bool, known: list[str]
) -> None:
    def cut_off(_: LogImage) -> None:
        raise PowerCut

    make_founder(tmp_path, has_log=has_log)
    with monkeypatch.context() as patched:
        patched.setattr(LogImage, "take_batch", cut_off)
        with pytest.raises(PowerCut):
            force(tmp_path, HALF)
    with open_directory(tmp_path) as directory:
        assert directory.identity.cluster_id == HALF
    holding = force(tmp_path, NEW)
    assert names(holding) == known
    assert holding.last.index == (LAST if has_log else 1)
    check_recovered(tmp_path, known[1:])
    with open_directory(tmp_path) as directory:
        assert directory.identity.superseded == (OLD, HALF)


@pytest.mark.slow
def test_a_founder_that_heard_of_a_later_configuration_than_its_log_holds_is_recovered(
    tmp_path: Path,
) -> None:
    make_founder(tmp_path)
    with open_directory(tmp_path) as directory:
        directory.remember_members(FOUNDERS, 2)
    assert names(force(tmp_path, NEW)) == ["a", "b", "c"]
    check_recovered(tmp_path, ["b", "c"])


def test_a_directory_without_a_cluster_is_refused_when_it_is_examined(
    tmp_path: Path,
) -> None:
    with (
        open_directory(tmp_path) as directory,
        pytest.raises(DataDirectoryRefused, match="it holds nothing that could be recovered"),
    ):
        force_new_cluster.examine(directory)


def test_the_spool_survives_a_recovery_and_a_rebuild(tmp_path: Path) -> None:
    make_founder(tmp_path)
    spool = tmp_path / "data" / SPOOL_FILE
    spool.write_bytes(b"waiting")
    force(tmp_path, NEW)
    with open_directory(tmp_path) as directory:
        assert (spool.read_bytes(), directory.identity.superseded) == (b"waiting", (OLD,))
    discard(tmp_path / "data")
    with open_directory(tmp_path):
        assert spool.read_bytes() == b"waiting"


@pytest.mark.parametrize("mark", [None, DataDirectory.quarantine, DataDirectory.mark_removed])
@pytest.mark.slow
def test_the_only_member_goes_on_in_another_board_unless_it_was_put_out(
    tmp_path: Path, mark: Callable[[DataDirectory, str], None] | None
) -> None:
    make_founder(tmp_path)
    force(tmp_path, HALF)
    with DataDirectory.open_as_found(tmp_path / "data") as directory:
        if mark is not None:
            mark(directory, "a reason")
        assert adopt_if_alone(directory, machine_id=MachineId("m2"), cluster_id=NEW) == (mark is None)
        identity = directory.identity
    assert (identity.machine, identity.cluster_id) == (("m1", HALF) if mark else ("m2", NEW))
    assert identity.superseded == (OLD,)
