"""The one way in which the web port encodes JSON."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Generic, TypeVar

import msgspec
from starlette.responses import Response

Record = TypeVar("Record")


class JsonResponse(Response, Generic[Record]):
    """A record as JSON. A field that is UNSET is left out, and NaN and infinities become null."""

    media_type = "application/json"

    def __init__(self, record: Record, status: int = 200, headers: Mapping[str, str] | None = None) -> None:
        super().__init__(msgspec.json.encode(record), status, headers)
