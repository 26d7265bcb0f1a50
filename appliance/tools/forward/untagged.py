"""Finds the separated databases that a forwarding goes on sending without the prefix tag, as version 0.5 did.

A new tag makes new series at the receiver. That is only worth it where lines replace each other. The key
`forward/NAME/untagged` holds the prefixes as a JSON list. Invariant: it only shrinks, so no series changes back.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable
from itertools import combinations

import msgspec

from appliance.errors import ConfigurationError
from appliance.rpc.methods import PUT
from appliance.tools.forward.position import PREFIX, stored_value
from appliance.tools.forward.written_lines import database_prefix
from appliance.tools.forward.written_origins import list_series, origin_of
from raftberry.v1 import key_value_pb2, reading_pb2
from raftberry_grpc.connection import Connection


def settle_untagged(connection: Connection, name: str, sensor: str, metric: str) -> frozenset[str]:
    """Return and store the untagged prefixes of the position `name`. A new position has none."""
    key = f"{PREFIX}{name}/untagged"
    stored = stored_value(connection, key)
    try:
        before = None if stored is None else msgspec.json.decode(stored, type=set[str])
    except msgspec.DecodeError as error:
        raise ConfigurationError(
            f"the key {key!r} holds something else: delete it, or give another --name"
        ) from error
    untagged: set[str] = set()
    if before != set() and stored_value(connection, f"{PREFIX}{name}") is not None:
        present, colliding = _prefixes(list_series(connection, sensor, metric))
        untagged = (before or present) - colliding - {""}
    if untagged != before:
        connection.call(PUT, key_value_pb2.PutRequest(key=key, value=msgspec.json.encode(sorted(untagged))))
    return frozenset(untagged)


def _prefixes(series: Iterable[reading_pb2.Series]) -> tuple[set[str], set[str]]:
    """Return all prefixes, and those whose lines another database has too, in the same span of time."""
    spans: dict[Hashable, list[tuple[int, int, str]]] = defaultdict(list)
    present = set()
    for one in series:
        for origin in map(origin_of, one.origins):
            prefix = database_prefix(one.sensor, origin)
            present.add(prefix)
            if one.reading_count:
                line = origin.measurement, origin.tags, origin.field
                spans[line].append((one.first_time_unix_nano, one.last_time_unix_nano, prefix))
    colliding = set()
    for twins in spans.values():
        for (_, last_ns, earlier), (first_ns, _, later) in combinations(sorted(twins), 2):
            if earlier != later and first_ns <= last_ns:
                colliding |= {earlier, later}
    return present, colliding
