"""Names the corrections that an export or the import of a backup does not carry."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from appliance.errors import PermissionDenied
from appliance.rpc.methods import LIST_CORRECTIONS
from appliance.times.text import format_time
from appliance.tsdb.corrections import Correction
from raftberry.v1.correction_pb2 import ListCorrectionsRequest
from raftberry_grpc.connection import Connection

NAMED_MAX: Final = 10
"""The corrections that are named. A cluster may have thousands."""


def lacks_any(connection: Connection, corrections: Sequence[Correction]) -> bool:
    """Return whether the cluster lacks one of these corrections, or does not show it."""
    if not corrections:
        return False
    try:
        parts = connection.collect(LIST_CORRECTIONS, ListCorrectionsRequest())
    except PermissionDenied:
        return True
    present = {_without_id(Correction.of(one)) for part in parts for one in part.corrections}
    return not present.issuperset(map(_without_id, corrections))


def _without_id(correction: Correction) -> frozenset[tuple[str, object]]:
    return frozenset((name, value) for name, value in correction.message_fields().items() if name != "id")


def describe_lost(corrections: Sequence[Correction]) -> Iterator[str]:
    """Yield a warning with a line for each correction, or nothing if there is none."""
    if corrections:
        yield "warning: these corrections do not come along, so values and totals differ where they are missing:"
    for one in corrections[:NAMED_MAX]:
        fields = [
            f"{name.removesuffix('_time_unix_nano')}={format_time(value) if name.endswith('_nano') else value}"
            for name, value in one.message_fields().items()
            if value is not None and name not in ("sensor", "metric", "kind", "id")
        ]
        yield f"  {one.kind.word} of {one.sensor} {one.metric}: {', '.join(fields)}"
    if len(corrections) > NAMED_MAX:
        yield f"  and {len(corrections) - NAMED_MAX} more"
