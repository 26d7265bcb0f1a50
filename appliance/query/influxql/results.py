"""The results of statements, and their JSON as InfluxDB writes it. Pure functions."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Final, TypeVar

Item = TypeVar("Item")
Row = Sequence[str | int | float | bool | None]

VALUES_AT_ONCE: Final = 2_000
"""The number of values that are encoded at once. Meanwhile no other thread runs."""

BEGINNING: Final = b'{"results":['
END: Final = b"]}\n"


@dataclass(frozen=True, slots=True)
class Table:
    """One series of a result. A name of None is left out, as are empty tags, and a table without rows."""

    name: str | None
    columns: tuple[str, ...]
    rows: Iterable[Row]
    """They may be computed while they are encoded."""

    tags: Mapping[str, str] = field(default_factory=dict)


def batches_of(rows: Iterable[Item], column_count: int) -> Iterator[list[Item]]:
    """Yield rows in lists of about VALUES_AT_ONCE values."""
    rest = iter(rows)
    while batch := list(islice(rest, 1 + VALUES_AT_ONCE // column_count)):
        yield batch


def encode_result(number: int, tables: Iterable[Table]) -> Iterator[bytes]:
    """Yield the JSON for the tables of one statement, in pieces. It stands between BEGINNING and END."""
    yield b'%s{"statement_id":%d' % (b"," if number else b"", number)
    has_tables = False
    for table in tables:
        has_rows = False
        for batch in batches_of(table.rows, len(table.columns)):
            if has_rows:
                yield b","
            else:
                yield (b"]}," if has_tables else b',"series":[') + _heading(table)
            has_tables = has_rows = True
            yield _encode(batch)[1:-1]
    yield b"]}]}" if has_tables else b"}"


def _heading(table: Table) -> bytes:
    name = {} if table.name is None else {"name": table.name}
    tags = {"tags": dict(table.tags)} if table.tags else {}
    return _encode({**name, **tags, "columns": table.columns})[:-1] + b',"values":['


def _encode(content: object) -> bytes:
    return json.dumps(content, separators=(",", ":"), allow_nan=False).encode()
