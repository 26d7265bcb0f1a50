"""The data that the releases made: commit eee7bda at feature level 3, and 364952f at level 7."""

from __future__ import annotations

from pathlib import Path

from tests.process.support.membership import restored
from tests.process.support.nodes import ROOT
from tests.process.support.stored_data import check_backup, check_directory
from tests.process.support.stored_lines import NAME, check_written_on

ARCHIVE = ROOT / "tests" / "data" / "stored-eee7bda.tar.xz"


def test_an_old_data_directory_has_its_content_also_after_merges(tmp_path: Path) -> None:
    check_directory(ARCHIVE, tmp_path)


def test_an_old_backup_has_its_content_also_after_merges(tmp_path: Path) -> None:
    check_backup(ARCHIVE, tmp_path)


def test_old_series_of_home_assistant_and_telegraf_go_on_and_are_found_by_their_tags(tmp_path: Path) -> None:
    with restored(ARCHIVE.with_name("lines-364952f.backup"), tmp_path / NAME, NAME) as node:
        check_written_on(node)
