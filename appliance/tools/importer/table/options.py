"""The options with which the user of an import overrides what the file suggests. Data only."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from appliance.tools.importer.table.zones import UTC_ZONE, Zone

EXPORTED_COLUMNS: Final = ("time", "sensor", "metric", "value")
"""The columns of an export of many series, of `raftberry query`, and of a download from the web port."""

PLAIN_FORM: Final = ("timestamp", "value")
"""The columns that an export of one series has."""

ChannelKey = tuple[tuple[str, ...], tuple[int, ...]]
"""The header of a table, and the time columns of one of its channels."""


class ImportOptions(Struct, frozen=True):
    """The options of an import. Where one is empty or False, the file decides."""

    sensor: str = ""
    """The sensor of all readings."""

    metric: str = ""
    """The metric of all readings."""

    encoding: str = ""
    time_column: str = ""
    time_unit: str = ""
    """A key of number_times.UNITS."""

    time_format: str = ""
    """The format of the times in the codes of strftime: see time_format.py."""

    counts_hours: bool = False
    """The column beside the dates counts the hours since midnight, also on days with 23 or 25 of them."""

    has_end_times: bool = False
    """Each local time ends a period, on the clock that ran during that period."""

    dates: str = ""
    """The order in dates: one of written_times.DATE_ORDERS."""

    zone: Zone = UTC_ZONE
    decimal: str = ""
    """The decimal separator: comma or point."""

    sensor_columns: tuple[str, ...] = ()
    """Names of further columns that hold sensor names."""

    left_out: tuple[str, ...] = ()
    """Names of columns that are not read."""

    sheets: tuple[str, ...] = ()
    """Names of the sheets of a workbook that are read."""

    skips_bad_cells: bool = False
    takes_switches: bool = False
    """Read words such as on and off as 1 and 0."""

    is_integer: bool = False
    """Refuse numbers with decimals."""

    keeps_last: bool = False
    """Keep the later of two values for one series and time."""

    noted_times: frozenset[ChannelKey] = frozenset()
    """Times that an earlier pass has found unfit for a channel. No flag sets this."""

    table_times: frozenset[ChannelKey] = frozenset()
    """Times whose rows have shown a table in an earlier pass. No flag sets this."""

    skips_optional_columns: bool = False
    """An earlier pass was refused with the columns whose numbers end in an unknown unit. No flag sets this."""

    def has_other_than(self, *names: str) -> bool:
        """Return whether an option is given beside those named and those that every source takes."""
        allowed = {name: getattr(self, name) for name in (*names, "keeps_last", "noted_times")}
        return self != ImportOptions(**allowed)

    def leaves_out(self, name: str, index: int) -> bool:
        """Return whether --leave-out names this column, by its name or as `column 3`."""
        return not {name.casefold(), f"column {index + 1}"}.isdisjoint(map(str.casefold, self.left_out))

    def time_columns(self, names: Sequence[str]) -> tuple[int, ...]:
        """Return the columns that --time names, by name or as `column 3`. Empty if one of them is missing.

        A plus joins two columns, or with --time-format any number.
        """
        index_by_name = column_indexes(names)
        whole = self.time_column.strip().casefold()
        parts = [whole] if whole in index_by_name else [part.strip() for part in whole.split("+")]
        is_known = all(part in index_by_name for part in parts) and (len(parts) <= 2 or self.time_format)
        return tuple(index_by_name[part] for part in parts) if is_known else ()

    def takes_plain_form(self, names: Sequence[str]) -> bool:
        """Return whether --sensor and --metric are given and the header has `timestamp` and `value`: then only those
        count.
        """
        return bool(self.sensor and self.metric) and {*PLAIN_FORM} <= {name.casefold() for name in names}


def column_indexes(names: Sequence[str]) -> dict[str, int]:
    """Return the column that an option means by each case-folded name, and by `column 1` and so on."""
    numbered = {f"column {index + 1}": index for index in range(len(names))}
    return numbered | {name.casefold(): index for index, name in reversed(list(enumerate(names)))}
