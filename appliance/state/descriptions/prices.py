"""The prices of meters. They are kept by name, so they outlast the readings.

Invariant: the prices of a meter have rising dates. Loop thread only.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import date
from typing import Final

from appliance import limits
from appliance.errors import InvalidArgument, limit_reached
from appliance.names.globs import check_name
from appliance.state.broker.record_set import RecordSet
from appliance.state.descriptions.layer import check_text
from appliance.state.descriptions.records import prices_key
from appliance.state.record_format import record_of
from appliance.tsdb.encoding.series_keys import Names
from raftberry.internal.v1.descriptions_pb2 import PricesRecord

AMOUNT_MAX: Final = 1e9
"""Far above any real price. It keeps costs finite."""
_DATE: Final = re.compile(r"(19|20|21)\d\d-\d\d-\d\d", re.ASCII)


class PriceTable:
    def __init__(self, records: RecordSet) -> None:
        self._records = records
        self.by_names: dict[Names, PricesRecord] = {}
        """Other modules only read it."""

    def apply(self, meter: PricesRecord) -> None:
        """Replace the prices of a meter, or delete them if there are none. Raises NotApplied, with nothing changed."""
        check_prices(meter)
        names = meter.sensor, meter.metric
        if not meter.prices:
            if self.by_names.pop(names, None) is not None:
                self._records.delete(prices_key(names))
        elif names in self.by_names or len(self.by_names) < limits.PRICED_METERS_MAX:
            self.put(meter)
        else:
            raise limit_reached(
                f"{limits.PRICED_METERS_MAX} meters have prices, the limit: delete those of one first"
            )

    def put(self, meter: PricesRecord) -> None:
        record = record_of(meter)
        # A part of an entry would keep the whole entry in memory.
        self.by_names[meter.sensor, meter.metric] = PricesRecord.FromString(record[1:])
        self._records.put(prices_key((meter.sensor, meter.metric)), record)


def check_price_count(count: int) -> None:
    if count > limits.PRICES_PER_METER_MAX:
        raise InvalidArgument("prices", f"{count} prices; a meter has at most {limits.PRICES_PER_METER_MAX}")


def check_prices(meter: PricesRecord) -> None:
    """Raise InvalidArgument unless the prices can be stored."""
    check_name("sensor", meter.sensor)
    check_name("metric", meter.metric)
    check_text("currency", meter.currency, limits.UNIT_BYTES_MAX)
    check_text("unit", meter.unit, limits.UNIT_BYTES_MAX)
    check_text("connection", meter.connection)
    check_price_count(len(meter.prices))
    before = ""
    for price in meter.prices:
        _check_date(price.from_date)
        if price.from_date <= before:
            raise InvalidArgument("from_date", f"each price needs a date of its own, and {before} has two")
        before = price.from_date
        for field in ("per_unit", "per_day"):
            if not abs(getattr(price, field)) <= AMOUNT_MAX:
                raise InvalidArgument(field, f"give a number from {-AMOUNT_MAX:,.0f} to {AMOUNT_MAX:,.0f}")


def _check_date(text: str) -> None:
    with suppress(ValueError):
        if _DATE.fullmatch(text) and date.fromisoformat(text):
            return
    raise InvalidArgument("from_date", f"{text[:40]!r} is not a date from 1900 to 2199, such as 2026-01-31")
