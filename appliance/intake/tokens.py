"""Reading a request's token from each place where InfluxDB's clients put it. Pure functions."""

from __future__ import annotations

import base64
import binascii
from collections.abc import Mapping
from typing import Protocol


class RequestHead(Protocol):
    """A request of Starlette, or the head of a plain one (web/plain_posts.py)."""

    @property
    def headers(self) -> Mapping[str, str]: ...
    @property
    def query_params(self) -> Mapping[str, str]: ...


def authorization_of(request: RequestHead) -> str | None:
    """Return the token as `Bearer TOKEN`, or None if there is none. Cookies are ignored."""
    scheme, _, credentials = request.headers.get("authorization", "").partition(" ")
    credentials = credentials.strip()
    match scheme.lower():
        case "bearer":
            token = credentials
        case "token":
            # InfluxDB 1 with authentication: USER:PASSWORD. No token of ours has a colon.
            token = credentials.rpartition(":")[2]
        case "basic":
            token = _password(credentials)
        case _:
            token = request.query_params.get("p", "")
    return f"Bearer {token}" if token else None


def _password(credentials: str) -> str:
    try:
        text = base64.b64decode(credentials, validate=True).decode()
    except (binascii.Error, UnicodeDecodeError):
        return ""
    return text.partition(":")[2].strip()
