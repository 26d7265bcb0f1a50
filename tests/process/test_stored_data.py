"""The data that each release has stored. tests/process/support/stored_data.py has recorded it."""

from __future__ import annotations

import shutil
from itertools import product
from pathlib import Path

import pytest

from appliance import features
from tests.process.support.membership import add_member, restored
from tests.process.support.nodes import ROOT, Cluster, Program
from tests.process.support.stored_content_20 import check_recorded_20
from tests.process.support.stored_data import PARTS, Stored
from tests.process.support.stored_lines import NAME, check_written_on
from tests.state.releases.recordings import LEVELS

DATA = ROOT / "tests" / "data"
V0_8 = "ae32dc0"
OLDER = ("eee7bda", "364952f", "3fe48d6", "9efb865", "7198891", "51028cb", "5270f80", "b0a9ced")
RECENT = sorted(
    {path.name.split(".")[0].removeprefix("stored-") for path in DATA.glob("stored-*")} - {V0_8, *OLDER}
)
"""The commits of the releases whose logs have the same results today, from 0.9.0 on."""


def unpack(commit: str, folder: Path) -> Stored:
    return Stored(DATA / f"stored-{commit}.tar.xz", folder)


def test_each_recorded_level_has_stored_data_with_its_additions(tmp_path: Path) -> None:
    archives = [unpack(commit, tmp_path / commit) for commit in RECENT]

    assert sorted({stored.level for stored in archives}) == LEVELS
    for stored in archives:
        if stored.level >= features.V0_10:
            check_recorded_20(stored.answers("killed"), PARTS)
            check_recorded_20(stored.answers("young"), PARTS[:1])


@pytest.mark.parametrize(("commit", "name"), list(product(RECENT, ("young", "killed", "upgraded"))))
def test_the_log_of_a_recent_release_gives_its_hash(tmp_path: Path, commit: str, name: str) -> None:
    kinds = unpack(commit, tmp_path).check_hash(name)

    assert kinds >= {"transact", "write_gathered", "change_handovers", "change_forwarding"}
    assert ("raise_feature_level" in kinds) is (name != "killed")


@pytest.mark.parametrize(
    ("commit", "name"), [*product(RECENT, ("young", "killed", "stopped", "upgraded")), (V0_8, "stopped")]
)
def test_a_directory_that_replays_no_old_entries_opens_whole(tmp_path: Path, commit: str, name: str) -> None:
    unpack(commit, tmp_path).check_opens(name)


@pytest.mark.parametrize("commit", [*OLDER, V0_8, *RECENT])
def test_a_backup_has_its_content_also_after_merges(tmp_path: Path, commit: str) -> None:
    unpack(commit, tmp_path).check_backup()


@pytest.mark.parametrize("commit", [*OLDER, V0_8])
def test_an_older_directory_is_refused_and_stays_unchanged(tmp_path: Path, commit: str) -> None:
    stored = unpack(commit, tmp_path)
    for name in filter(stored.is_refused, stored.directories):
        stored.check_refused(name)


@pytest.mark.parametrize("commit", [*OLDER, V0_8, *RECENT])
def test_a_salvage_gives_the_same_readings_keys_and_settings(tmp_path: Path, commit: str) -> None:
    stored = unpack(commit, tmp_path)
    for name in stored.directories:
        stored.check_salvage(name)


@pytest.mark.parametrize("commit", OLDER)
def test_an_older_directory_opens_whole_after_0_8_0_has_run(tmp_path: Path, commit: str) -> None:
    stored = unpack(commit, tmp_path)
    for name in ("young-migrated", "migrated"):
        stored.check_opens(name)


@pytest.mark.parametrize("kind", ["log", "store"])
def test_a_new_member_takes_no_old_data_and_gets_a_snapshot_after_the_upgrade(
    tmp_path: Path, kind: str
) -> None:
    unpack(V0_8, tmp_path).check_new_member(Program.variant("sends_old_data", kind), "stopped")


def test_a_new_member_joins_an_idle_node_whose_checkpoint_was_of_0_8_0(tmp_path: Path) -> None:
    stored = unpack(V0_8, tmp_path)
    with Cluster(tmp_path / "cluster", size=1) as cluster:
        (leader,) = cluster.nodes
        shutil.copytree(tmp_path / "stopped", leader.data)
        leader.serve()
        new = add_member(cluster, leader, "n2", tmp_path / "cluster" / "n2")
        cluster.wait_voters()
        stored.check_content(new, "stopped")


def test_old_series_of_home_assistant_and_telegraf_go_on_and_are_found_by_their_tags(tmp_path: Path) -> None:
    with restored(DATA / "lines-364952f.backup", tmp_path / NAME, NAME) as node:
        check_written_on(node)
