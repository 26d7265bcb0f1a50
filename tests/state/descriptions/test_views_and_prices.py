"""Views and prices as replicated state: what is stored, and what is refused."""

from __future__ import annotations

import math
from datetime import date, timedelta
from typing import Any

import pytest

from appliance import errors, limits
from raftberry.internal.v1.command_pb2 import Operation
from tests.state.alarms.home import Home

GOLDEN = {
    b"p\n\x01a\x12\x01m": "01 0a0161 12016d 1a1e 0a0a323032362d30312d3031 11000000000000e0bf 19000000000000f03f"
    "2203455552 2a036b5768 320163",
    b"vv": "01 0a0176 12060a016112016d 1a03646179 2001 32046c696e65 3a0479656172 4001 4801",
}


def view(name: str = "v", *, replace: bool = False, **fields: Any) -> Operation:
    saved = {"name": name, "series": series(1), "period": "day"} | fields
    return Operation(change_views={"set": saved, "replace": replace})


def series(count: int) -> list[dict[str, str]]:
    return [{"sensor": "a" * (number + 1), "metric": "m"} for number in range(count)]


def prices(*listed: dict[str, Any], sensor: str = "a", **fields: Any) -> Operation:
    return Operation(set_prices={"sensor": sensor, "metric": "m", "prices": listed, **fields})


def daily(count: int) -> list[dict[str, Any]]:
    return [{"from_date": str(date(2026, 1, 1) + timedelta(day)), "per_unit": 1} for day in range(count)]


def test_records_have_their_golden_bytes_and_outlast_a_restart() -> None:
    node = Home()
    empty = node.hash()
    price = {"from_date": "2026-01-01", "per_unit": -0.5, "per_day": 1}
    node.commit(prices(price, currency="EUR", unit="kWh", connection="c"))
    node.commit(view(periods_back=1, look="line", compare="year", side_by_side=True, on_home=True))
    node.checkpoint()
    stored = dict(node.store.reader().scan("descriptions"))
    assert stored == {key: bytes.fromhex(text) for key, text in GOLDEN.items()}

    def kept() -> object:
        return node.hash(), node.state.descriptions.views.by_name, node.state.descriptions.prices.by_names

    before = kept()
    node.restart()
    assert kept() == before
    assert node.hash() != empty
    node.commit(prices(), Operation(change_views={"delete": "v"}))
    node.checkpoint()
    assert not list(node.store.reader().scan("descriptions"))


@pytest.mark.parametrize(
    "operation",
    [
        view(""),
        view(" v"),
        view("a\nb"),
        view("v" * (limits.VIEW_NAME_BYTES_MAX + 1)),
        view(series=[]),
        view(series=series(limits.VIEW_SERIES_MAX + 1)),
        view(series=series(1) * 2),
        view(series=[{"sensor": "*", "metric": "m"}]),
        view(period=""),
        view(period="decade"),
        view(span_ms=1),
        view(period="", span_ms=1, periods_back=1),
        view(period="", span_ms=2**63),
        view(look="pie"),
        view(compare="never"),
        prices({"from_date": "2026-02-30"}),
        prices({"from_date": "20260101"}),
        prices(*daily(1) * 2),
        prices({"from_date": "2026-01-01", "per_unit": math.nan}),
        prices({"from_date": "2026-01-01", "per_day": -math.inf}),
        prices(*daily(limits.PRICES_PER_METER_MAX + 1)),
        prices(*daily(1), currency="\x1b"),
    ],
)
def test_a_view_or_a_price_that_no_page_can_show_is_refused(operation: Operation) -> None:
    assert isinstance(Home().refusal(operation), errors.InvalidArgument)


def test_a_view_is_replaced_only_on_request_and_a_repeated_one_is_taken() -> None:
    node = Home()
    node.commit(view(), view())
    assert isinstance(node.refusal(view(period="year")), errors.ConditionFailed)
    node.commit(view(period="year", replace=True))
    assert node.state.descriptions.views.by_name["v"].period == "year"


def test_at_the_limits_what_exists_can_still_be_changed() -> None:
    node = Home()
    node.commit(view("v" * limits.VIEW_NAME_BYTES_MAX, series=series(limits.VIEW_SERIES_MAX)))
    node.commit(*(view(str(n), on_home=n <= limits.HOME_VIEWS_MAX) for n in range(1, limits.VIEWS_MAX)))
    node.commit(*(prices(*daily(1), sensor=str(n)) for n in range(limits.PRICED_METERS_MAX)))
    for operation in (view("more"), view("99", on_home=True, replace=True), prices(*daily(1))):
        assert isinstance(node.refusal(operation), errors.Overloaded)
    node.commit(view("1", on_home=True, period="year", replace=True))
    node.commit(prices(*daily(limits.PRICES_PER_METER_MAX), sensor="0"))
