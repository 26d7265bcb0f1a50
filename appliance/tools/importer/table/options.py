"""The options with which the user of an import overrides what the file suggests. Data only."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from appliance.tools.importer.table.zones import UTC_ZONE, Zone

PLAIN_FORM: Final = ("timestamp", "value")
"""The columns that an export of one series has."""


@dataclass(frozen=True, slots=True)
class ImportOptions:
    """The options of an import. Where one is empty or False, the file decides."""

    sensor: str = ""
    """The sensor of all readings."""

    metric: str = ""
    """The metric of all readings."""

    encoding: str = ""
    time_column: str = ""
    time_unit: str = ""
    """A key of number_times.UNITS."""

    counts_hours: bool = False
    """The column beside the dates counts the hours since midnight, also on days with 23 or 25 of them."""

    dates: str = ""
    """The order in dates: one of written_times.DATE_ORDERS."""

    zone: Zone = field(default=UTC_ZONE)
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

    def leaves_out(self, name: str) -> bool:
        """Return whether --leave-out names this column."""
        return name.casefold() in map(str.casefold, self.left_out)

    def takes_plain_form(self, names: Sequence[str]) -> bool:
        """Return whether to read only the columns `timestamp` and `value`, into one series."""
        return bool(self.sensor and self.metric) and {*PLAIN_FORM} <= {name.casefold() for name in names}
