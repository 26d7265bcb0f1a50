"""Finds the separated databases that a forwarding has begun to send without the prefix tag, and keeps them so.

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

from appliance.errors import ConfigurationError, Overloaded
from appliance.forward.keys import Keys, stored_value
from appliance.forward.written_lines import database_prefix
from appliance.forward.written_origins import origin_of
from appliance.forwarding import KEY_PREFIX
from appliance.tools.calls.series import list_series
from raftberry.v1 import reading_pb2
from raftberry_grpc.connection import Connection


class _Record(msgspec.Struct, frozen=True):
    version: Literal[1]
    prefixes: list[str]


def settle_untagged(
    connection: Connection, keys: Keys, name: str, sensor: str, metric: str, *, say: Callable[[str], None]
) -> tuple[frozenset[str], dict[str, bytes]]:
    """Return and store the untagged prefixes of the position `name`. A new position has none.

    Also return the record if a full store has refused it. It must be stored before the position is.
    """
    key = f"{KEY_PREFIX}{name}/untagged"
    stored = stored_value(keys, key)
    before = None if stored is None else _decode(key, stored)
    untagged: set[str] = set()
    if before != set() and stored_value(keys, f"{KEY_PREFIX}{name}") is not None:
        present, colliding = _prefixes(list_series(connection, sensor, metric))
        so_far = (before or present) - {""}
        untagged = so_far - colliding
        for prefix in sorted(so_far & colliding):
            say(
                f"warning: the lines of {prefix}* and equal ones of another database may have replaced each other "
                "at the receiver; to send both again, run once with --from 1970-01-01"
            )
    record = msgspec.json.encode(_Record(1, sorted(untagged)))
    if untagged != before:
        try:
            keys.put(key, record)
        except Overloaded:
            return frozenset(untagged), {key: record}
    return frozenset(untagged), {}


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
