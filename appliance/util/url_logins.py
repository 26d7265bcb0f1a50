"""Finds the logins of URLs within any text. Pure functions."""

from __future__ import annotations

import re
from typing import Final

_LOGIN: Final = re.compile(r"(?<=://)(?:[^\s/@:]*+:\S{0,128}|[^\s/@]++)@")
"""Devices do not escape the `/` or `@` in a password. The bound keeps the search linear."""


def has_url_login(text: str) -> bool:
    return "@" in text and _LOGIN.search(text) is not None


def without_url_logins(text: str) -> str:
    return _LOGIN.sub("", text) if "@" in text else text
