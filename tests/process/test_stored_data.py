"""The data directory and the backup that commit eee7bda made, at feature level 3."""

from __future__ import annotations

from pathlib import Path

from tests.process.support.nodes import ROOT
from tests.process.support.stored_data import check_backup, check_directory

ARCHIVE = ROOT / "tests" / "data" / "stored-eee7bda.tar.xz"


def test_an_old_data_directory_has_its_content_also_after_merges(tmp_path: Path) -> None:
    check_directory(ARCHIVE, tmp_path)


def test_an_old_backup_has_its_content_also_after_merges(tmp_path: Path) -> None:
    check_backup(ARCHIVE, tmp_path)
