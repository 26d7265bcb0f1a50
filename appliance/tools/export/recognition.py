"""Recognises a file that `export` has written, by its header. packaging/container/raftberry does the same."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from appliance.limits import MIB

_HEADER: Final = re.compile(
    rb"""(?:\xef\xbb\xbf)?(?:
        timestamp[,;]value\r?\n
        | time[,;]sensor[,;]metric[,;]value(?:[,;]value_type)?\r?\n
        | sensor[,;].*\ntime[,;]
    )""",
    re.VERBOSE,
)

_HEADER_BYTES_MAX: Final = 16 * MIB
"""The first row of a wide file names the sensor of each series."""


def is_export(path: Path) -> bool:
    with path.open("rb") as file:
        return bool(_HEADER.match(file.readline(_HEADER_BYTES_MAX) + file.read(len("time,"))))
