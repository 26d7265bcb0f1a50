"""The address of an InfluxDB and the login for it, as `import` and `forward` take them. Pure functions."""

from __future__ import annotations

from base64 import b64encode
from typing import Final
from urllib.parse import SplitResult, urlsplit

PORT: Final = 8086


def split_address(text: str, form: str) -> SplitResult:
    """Return the parts of an address by HTTP or HTTPS. Raise ValueError, which shows the right `form`."""
    parts = urlsplit(text)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise ValueError(f"{text!r} is not {form}")
    if parts.password:
        raise ValueError("a password in an address is seen by others: set INFLUX_PASSWORD")
    return parts


def basic_login(user: str, password: str) -> str:
    """Return the value of the header Authorization."""
    return f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"
