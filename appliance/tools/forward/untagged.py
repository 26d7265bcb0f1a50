"""Finds the separated databases that a forwarding goes on sending without the prefix tag, as version 0.5 did.

A new tag makes new series at the receiver. That is only worth it where lines replace each other. The key
`forward/NAME/untagged` holds `{"version":1,"prefixes":["db:a/"]}`, or only that list, which counts as version 1.
Invariant: it only shrinks, so no series changes back.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable
from itertools import combinations
from typing import Literal

import msgspec

from appliance.errors import ConfigurationError
from appliance.rpc.methods import PUT
from appliance.tools.forward.position import PREFIX, stored_value
from appliance.tools.forward.written_lines import database_prefix
from appliance.tools.forward.written_origins import list_series, origin_of
from raftberry.v1 import key_value_pb2, reading_pb2
from raftberry_grpc.connection import Connection


class _Record(msgspec.Struct, frozen=True):
    version: Literal[1]
    prefixes: list[str]


def settle_untagged(
    connection: Connection, name: str, sensor: str, metric: str, *, say: Callable[[str], None]
) -> frozenset[str]:
    """Return and store the untagged prefixes of the position `name`. A new position has none."""
    key = f"{PREFIX}{name}/untagged"
    stored = stored_value(connection, key)
    before = None if stored is None else _decode(key, stored)
    untagged: set[str] = set()
    if before != set() and stored_value(connection, f"{PREFIX}{name}") is not None:
        present, colliding = _prefixes(list_series(connection, sensor, metric))
        so_far = (before or present) - {""}
        untagged = so_far - colliding
        for prefix in sorted(so_far & colliding):
            say(
                f"warning: the lines of {prefix}* and equal ones of another database may have replaced each other "
                "at the receiver; to send both again, run once with --from 1970-01-01"
            )
    if untagged != before:
        connection.call(
            PUT, key_value_pb2.PutRequest(key=key, value=msgspec.json.encode(_Record(1, sorted(untagged))))
        )
    return frozenset(untagged)


def _decode(key: str, content: bytes) -> set[str]:
    try:
        record = msgspec.json.decode(content, type=_Record | list[str])
    except msgspec.DecodeError as error:
        raise ConfigurationError(
            f"the key {key!r} is of a newer version, or holds something else: upgrade, or give another --name"
        ) from error
    return set(record.prefixes if isinstance(record, _Record) else record)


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
