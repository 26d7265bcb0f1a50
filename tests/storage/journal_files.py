"""Reads a journal, and damages its file."""

from __future__ import annotations

import re
from pathlib import Path

from msgspec.structs import replace

from appliance.limits import MIB
from appliance.storage.journal import Journal


def spoil_in_place(file: Path, mark: bytes) -> None:
    with file.open("r+b") as opened:
        for found in re.finditer(re.escape(mark), opened.read()):
            opened.seek(found.start())
            opened.write(bytes(len(mark)))


def content(journal: Journal) -> object:
    found = replace(journal.recover(), size_bytes=0)
    entries = journal.read(found.anchor.index + 1, count_max=1_000, bytes_max=16 * MIB)
    return found, entries
