"""The temporary files of `whole_file`."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from appliance.host.whole_file import whole_file


def test_a_write_deletes_what_a_power_cut_left_of_the_same_file(tmp_path: Path) -> None:
    others = {".tuesday.backup.0123abcd.partial", ".monday[1].backup.mine.partial"}
    for name in (*others, ".monday[1].backup.0123abcd.partial"):
        (tmp_path / name).write_bytes(b"half")
    with whole_file(tmp_path / "monday[1].backup") as out:
        out.write(b"whole")
    assert {file.name for file in tmp_path.iterdir()} == {*others, "monday[1].backup"}


def test_a_write_that_is_under_way_is_left_alone(tmp_path: Path) -> None:
    file = tmp_path / "monday.backup"
    with whole_file(file) as slow:
        with whole_file(file) as quick:
            quick.write(b"quick")
        slow.write(b"slow")
    assert file.read_bytes() == b"slow"


def test_a_file_that_is_too_large_for_its_disk_gets_a_remedy(tmp_path):
    with pytest.raises(OSError, match=r"4 GiB.*exFAT"), whole_file(tmp_path / "backup"):
        raise OSError(errno.EFBIG, "File too large")
