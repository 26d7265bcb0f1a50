"""Recognises a backup file. It is apart from backup_file.py, whose imports would double the start of a command."""

from __future__ import annotations

from pathlib import Path
from typing import Final

MAGIC: Final = b"RAFTBERRYBACKUP\n"


def is_backup(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(len(MAGIC)) == MAGIC
