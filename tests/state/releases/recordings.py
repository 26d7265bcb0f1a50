"""The files in tests/data/releases."""

from __future__ import annotations

import json
import lzma
from functools import cache
from pathlib import Path

from appliance import features

FOLDER = Path(__file__).resolve().parents[2] / "data" / "releases"

OLDER_LEVELS = (3, 7, 11, 13, 14, 15, 16, 17, 18)
"""The levels of the releases whose stores still open, although their entries have other results today."""

LEVELS = [
    level
    for level in range(features.OLDEST, features.LEVEL + 1)
    if (FOLDER / f"level-{level}.json.xz").exists()
]
"""The released levels whose entries must have the same results today."""


def levels_before(level: int) -> tuple[int, ...]:
    """Return the levels of the releases before the one with this level."""
    return (*OLDER_LEVELS, *range(features.OLDEST, level))


@cache
def recorded(level: int, kind: str = "level"):
    return json.loads(lzma.decompress((FOLDER / f"{kind}-{level}.json.xz").read_bytes()))


def save(folder: Path | None, level: int, kind: str, content: object) -> None:
    if folder:
        (folder / f"{kind}-{level}.json.xz").write_bytes(lzma.compress(json.dumps(content).encode()))
