"""Unpacks the archives of tests/data."""

from __future__ import annotations

import tarfile
from pathlib import Path


def unpack(archive: Path, folder: Path) -> None:
    with tarfile.open(archive) as packed:
        # Python 3.12 warns without a filter, and Debian 12's has no argument for one.
        packed.extraction_filter = lambda member, _: member
        packed.extractall(folder)
