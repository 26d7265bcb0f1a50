"""Recognises a value of TZ that the C library does not know, and silently takes for UTC."""

from __future__ import annotations

import os
import re
from typing import Final

_RULE: Final = re.compile(r"([A-Za-z]{3,}|<.+>)[+-]?\d")


def is_unknown_zone(zone: str) -> bool:
    """Return whether a TZ that shows UTC is neither a rule nor a file. Its first word then labels times, as PST."""
    name = zone.removeprefix(":")
    if not name:
        return False
    # A POSIX rule such as GMT0 has an offset, and needs no file.
    if name.endswith(("UTC", "GMT")) or _RULE.match(name):
        return False
    return not os.path.isfile(os.path.join(os.environ.get("TZDIR") or "/usr/share/zoneinfo", name))
