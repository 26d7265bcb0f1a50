"""Finds the name of this machine's time zone, for the SDK and for the commands.

Only the C library knows the machine's offsets from UTC. A name may be missing or wrong: /etc/localtime may be a copy,
TZ may be a rule, and a mount on a link to `UTC` replaces that zone's file.
"""

from __future__ import annotations

import os
import time
import zoneinfo
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime, timedelta
from functools import lru_cache
from importlib.util import find_spec
from pathlib import Path
from typing import Final

LOCAL_TIME: Final = Path("/etc/localtime")

_YEAR_S: Final = 365 * 86_400
_PROBE_INTERVAL_S: Final = 14 * 86_400
"""No zone keeps an offset for a shorter time."""


def is_machine_in_utc() -> bool:
    """Return whether this machine's clocks show UTC all year."""
    return not (time.timezone or time.altzone)


def machine_zone() -> str:
    """Return the name of a zone that has this machine's offsets, or "" if there is none."""
    if is_machine_in_utc():
        return "UTC"
    path = os.environ.get("TZ", "").removeprefix(":") or str(LOCAL_TIME)
    with suppress(OSError):
        path = os.readlink(path)
    return _zone_with_offsets(path.rpartition("zoneinfo/")[2], time.tzname, time.timezone)


@lru_cache(maxsize=8)
def _zone_with_offsets(claimed: str, *_cache_key: object) -> str:
    """Return the zone whose offsets have been the machine's for longest. Among equals, `claimed` goes first."""
    now_s = int(time.time())
    offsets = _machine_offsets(now_s + _YEAR_S)
    best_count, best = 0, ""
    for folder in _zone_folders():
        for name in filter(_is_place, _names(claimed)):
            count = _agreeing_count(folder / name, offsets)
            if count == len(offsets):
                return name
            if count > best_count:
                best_count, best = count, name
    # A rule in TZ knows nothing of earlier laws, so the coming year must do.
    return best if best and offsets[best_count - 1][0] <= now_s else ""


def _zone_folders() -> list[Path]:
    """Return the folders with zones. The package tzdata comes first, since no mount or copy has replaced its files."""
    package = find_spec("tzdata")
    own = [Path(package.origin).with_name("zoneinfo")] if package and package.origin else []
    return [folder for folder in (*own, *map(Path, zoneinfo.TZPATH)) if folder.is_dir()]


def _names(claimed: str) -> Iterator[str]:
    """Yield `claimed` and then all names, with Europe/Rome before its aliases such as Europe/Vatican."""
    yield claimed
    tables = (folder / "zone1970.tab" for folder in _zone_folders())
    words = next((table.read_text("utf-8").split() for table in tables if table.is_file()), [])
    # The table also has the codes of countries, and `NZ` is an alias.
    places = [word for word in words if "/" in word]
    names = zoneinfo.available_timezones()
    yield from sorted(names.intersection(places))
    yield from sorted(names.difference(places))


def _is_place(name: str) -> bool:
    """Return whether a node takes a name for a zone outside UTC. It does not know `localtime` or `posix/...`."""
    return name[:1].isupper() and name.removeprefix("Etc/") not in ("UTC", "UCT", "Universal", "Zulu")


def _machine_offsets(last_s: int) -> list[tuple[int, int]]:
    """Return (time, offset) in seconds from `last_s` back to 1970, with the two seconds around each change."""
    offsets = [(last_s, _offset_at(last_s))]
    for time_s in range(last_s - _PROBE_INTERVAL_S, _PROBE_INTERVAL_S, -_PROBE_INTERVAL_S):
        before_s, (after_s, later) = time_s, offsets[-1]
        if _offset_at(time_s) != later:
            while after_s - before_s > 1:
                middle_s = (before_s + after_s) // 2
                before_s, after_s = (
                    (before_s, middle_s) if _offset_at(middle_s) == later else (middle_s, after_s)
                )
            offsets += [(after_s, later), (before_s, _offset_at(before_s))]
        offsets.append((time_s, _offset_at(time_s)))
    return offsets


def _offset_at(time_s: int) -> int:
    return time.localtime(time_s).tm_gmtoff


def _agreeing_count(path: Path, offsets: list[tuple[int, int]]) -> int:
    """Return how many of the offsets the zone in a file has, up to the first that differs."""
    try:
        with path.open("rb") as file:
            zone = zoneinfo.ZoneInfo.from_file(file)
    except (OSError, ValueError):
        return 0
    for count, (time_s, offset_s) in enumerate(offsets):
        if datetime.fromtimestamp(time_s, zone).utcoffset() != timedelta(seconds=offset_s):
            return count
    return len(offsets)
