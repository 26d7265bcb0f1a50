"""Readings that are in another unit for a while get a correction that leaves all others as they are."""

from __future__ import annotations

import pytest

from appliance.web.views.correcting.survey import Survey
from tests.system.browser.old_house import DAY_S, HOUR_S, LOFT, Name, OldHouse
from tests.web.views.correcting.test_suspects import (
    LONG,
    METER,
    NOW_S,
    POWER,
    TEMPERATURE,
    follow,
    hourly,
    shown,
    wave,
    write,
)

pytestmark = pytest.mark.slow

VOLTAGE = ("mains", "voltage_V")
TOTALS = [round(12 + place / 10, 1) for place in range(1_500)]
VOLTS = wave(1_500, middle=230)
WATTS = wave(1_500, middle=500, swing=400)
DEGREES = wave(1_500)
UP, DOWN, FAHRENHEIT = (1_000, 0), (0.001, 0), (1.8, 32)


async def write_wrongly(node, name: Name, true: list[float], error: tuple[float, float], *spans: range):
    factor, offset = error
    sent = [
        value * factor + offset if any(place in span for span in spans) else value
        for place, value in enumerate(true)
    ]
    return await write(node, name, hourly(sent))


def hours(start: int, end: int) -> tuple[int, int]:
    return NOW_S + start * HOUR_S, NOW_S + end * HOUR_S


@pytest.mark.parametrize("seen", [LONG("all"), "begin", "end"])
@pytest.mark.parametrize(
    ("name", "true", "error", "count"),
    [
        (METER, TOTALS, UP, 6),
        LONG(METER, TOTALS, UP, 900),
        LONG(METER, TOTALS, DOWN, 6),
        LONG(METER, TOTALS, DOWN, 900),
        LONG(VOLTAGE, VOLTS, UP, 6),
        LONG(VOLTAGE, VOLTS, DOWN, 6),
        LONG(VOLTAGE, VOLTS, DOWN, 900),
        (POWER, WATTS, UP, 12),
        LONG(POWER, WATTS, UP, 900),
        LONG(POWER, WATTS, DOWN, 240),
        (TEMPERATURE, DEGREES, FAHRENHEIT, 6),
        LONG(TEMPERATURE, DEGREES, FAHRENHEIT, 900),
    ],
)
async def test_only_the_span_of_an_excursion_is_converted(node, http, name, true, error, count, seen) -> None:
    whole = await write_wrongly(node, name, true, error, range(300, 300 + count))
    middle = 300 + count // 2
    span = {"all": whole, "begin": hours(200, middle), "end": hours(middle, 400 + count)}[seen]
    assert await follow(node, http, name, span, per="") == ["unit_excursion"]
    assert (await shown(http, name, whole))["values"] == pytest.approx(true)


@pytest.mark.parametrize(("name", "true"), [(METER, TOTALS), (VOLTAGE, VOLTS)], ids=["meter", "gauge"])
@pytest.mark.parametrize("error", [UP, LONG(DOWN)], ids=["up", "down"])
@pytest.mark.parametrize(
    "spans",
    [
        [range(1_490, 1_500)],
        LONG([range(1_470, 1_482), range(1_488, 1_500)]),
        [range(300, 312), range(318, 330)],
    ],
    ids=["it lasts", "the second lasts", "two"],
)
async def test_the_true_readings_around_excursions_stay(node, http, name, true, error, spans) -> None:
    whole = await write_wrongly(node, name, true, error, *spans)
    await follow(node, http, name, hours(spans[0].start - 100, spans[-1].stop + 100), per="")
    assert (await shown(http, name, whole))["values"] == pytest.approx(true)


@pytest.mark.parametrize(("name", "true", "error"), [(METER, TOTALS, UP), (TEMPERATURE, DEGREES, FAHRENHEIT)])
async def test_the_end_of_an_excursion_that_was_converted_while_it_lasted(
    node, http, name, true, error
) -> None:
    await follow(node, http, name, await write_wrongly(node, name, true[:310], error, range(300, 310)))
    whole = await write_wrongly(node, name, true, error, range(300, 320))
    await follow(node, http, name, whole, per="")
    assert (await shown(http, name, whole))["values"] == pytest.approx(true)


@pytest.mark.parametrize("name", [POWER, ("plug", "load")])
async def test_the_only_run_of_a_heater_is_no_excursion(node, http, name: Name) -> None:
    whole = await write_wrongly(node, name, wave(400, middle=2, swing=0.1), UP, range(300, 312))
    assert await follow(node, http, name, whole, per="") == []


@pytest.mark.long
@pytest.mark.parametrize("days", [100, 560])
async def test_a_change_from_fahrenheit_is_found_in_any_season(node, http, days: int) -> None:
    _, end = await write(node, LOFT, OldHouse(NOW_S + days * DAY_S).faulty[LOFT])
    assert await follow(node, http, LOFT, (end - 365 * DAY_S, end), per="") == ["unit"]


@pytest.mark.parametrize("seen", [hours(0, 400), hours(1_000, 1_500)], ids=["first", "second"])
async def test_the_unit_of_a_series_tells_which_side_is_wrong(node, http, seen) -> None:
    whole = await write_wrongly(node, TEMPERATURE, DEGREES, FAHRENHEIT, range(100), range(1_200, 1_500))
    await follow(node, http, TEMPERATURE, seen, per="")
    assert (await shown(http, TEMPERATURE, whole))["values"][100:1_200] == pytest.approx(DEGREES[100:1_200])


async def test_no_convert_spans_a_way_back_that_was_not_recognised(node, http) -> None:
    true = [*DEGREES[:900], *wave(600, middle=2)]
    whole = await write_wrongly(node, TEMPERATURE, true, FAHRENHEIT, range(300, 900))
    await follow(node, http, TEMPERATURE, hours(100, 500), per="")
    assert (await shown(http, TEMPERATURE, whole))["values"][900:] == pytest.approx(true[900:])


async def test_the_run_of_a_heater_is_judged_without_its_whole_history(node, http, monkeypatch) -> None:
    await write_wrongly(node, POWER, wave(3_000, middle=2, swing=0.1), UP, range(2_800, 2_830))
    starts, windows = [], Survey.windows

    async def noted(survey: Survey, start: int, end: int, **more):
        starts.append(start)
        return await windows(survey, start, end, **more)

    monkeypatch.setattr(Survey, "windows", noted)
    assert await follow(node, http, POWER, hours(2_700, 2_900), per="") == []
    assert min(starts) > NOW_S * 10**9
