"""Texts that take turns in a column of any name are sensors if the numbers follow them, though no time repeats."""

from __future__ import annotations

from itertools import accumulate, cycle, islice
from random import Random

import pytest

from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table import blocks, mixing
from tests.tools.importer.table.reading import read

DAY = 86_400
LEVELS = {"Truhe": -18, "Küche": 21, "Bad": 21, "Flur": 21, "Hof": 21}
WINDS = ["N", "NE", "E", "SE", "S", "SW", "W", "NW"]
WEEK = ["Mo", "Di", "Mi", "Do", "Fr", "Sa", "So"]


def table(rows) -> str:
    return "time,Messstelle,t\n" + "".join(
        f"{1_700_000_000 + time},{text},{value:.1f}\n" for time, text, value in rows
    )


def measured(random, visits):
    return [(time, text, LEVELS[text] + random.gauss(0, 0.5)) for time, text in visits]


def in_turn(texts, times):
    return list(zip(times, cycle(texts)))


def irregular(random, count, least=1, most=600):
    return list(accumulate(random.randint(least, most) for _ in range(count)))


def two_paces(random, count=300):
    return [(60 * step, "Küche") for step in range(count)] + [
        (7 + 600 * step, "Truhe") for step in range(count // 10)
    ]


def plugs(random):
    loads = {"Truhe": lambda step: 1 + 80 * (step // 30 % 2), "TV": lambda step: 2 + 120 * (step // 100 % 2)}
    return [
        (60 * step, text, random.gauss(loads[text](step), 0.3)) for step, text in in_turn(loads, range(600))
    ]


def at_levels(random, levels, noise, texts, times=None):
    times = times or range(0, 60 * len(texts), 60)
    return [(time, text, random.gauss(levels[text], noise)) for time, text in zip(times, texts, strict=True)]


PROBES = {"28-a": -18, "28-b": 21, "28-c": 55, "28-d": 35, "28-e": 4}

VISITS = {
    "in turn": lambda random: in_turn(["Truhe", "Küche"], range(0, 6_000, 60)),
    "newest first": lambda random: in_turn(["Truhe", "Küche"], range(6_000, 0, -60)),
    "one among like ones": lambda random: in_turn(LEVELS, range(0, 12_000, 60)),
    "two paces": lambda random: sorted(two_paces(random)),
    "one after the other": two_paces,
    "at random": lambda random: [
        (time, random.choice(["Truhe", "Küche"])) for time in irregular(random, 200)
    ],
    "read by hand": lambda random: in_turn(
        ["Truhe", "Küche"],
        [time + wait for time in irregular(random, 20, DAY, 30 * DAY) for wait in (0, 120)],
    ),
    "every tenth row": lambda random: in_turn(["Truhe"] + ["Küche"] * 9, range(0, 36_000, 60)),
    "eight rows": lambda random: in_turn(["Truhe", "Küche"], range(0, 480, 60)),
}
SENSORS = {
    **{kind: lambda random, kind=kind: measured(random, VISITS[kind](random)) for kind in VISITS},
    "in any order": lambda random: at_levels(random, PROBES, 0.2, random.choices(list(PROBES), k=500)),
    "rooms that warm up together": lambda random: [
        (time, text, value + time / 5_000)
        for time, text, value in at_levels(
            random,
            {"Flur": 15, "Bad": 18},
            0.1,
            random.choices(["Flur", "Bad"], k=300),
            irregular(random, 300),
        )
    ],
    "close rooms": lambda random: at_levels(random, {"Flur": 21, "Bad": 22}, 0.15, ["Flur", "Bad"] * 150),
    "plugs with standby": plugs,
}


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("kind", SENSORS)
def test_sensors_that_take_turns_are_not_mixed(tmp_path, kind, seed):
    rows = SENSORS[kind](Random(seed))
    with pytest.raises(
        FileRefused, match=r"(?s)take turns in column 'Messstelle'.*--sensor-column Messstelle"
    ):
        read(tmp_path, table(rows))
    assert len(read(tmp_path, table(rows), sensor_columns=("Messstelle",))) == len({row[1] for row in rows})
    assert len(read(tmp_path, table(rows), left_out=("Messstelle",))["logger", "t"]) == len(rows)


def wind(random):
    degrees = [random.uniform(0, 359) for _ in range(300)]
    return [(600 * step, WINDS[int(value // 45)], value) for step, value in enumerate(degrees)]


def heater(random, texts, times):
    return [(time, text, random.gauss(900, 9) * (text == texts[0])) for time, text in in_turn(texts, times)]


ONE_DEVICE = {
    "weekdays": lambda random: [
        (DAY * step, WEEK[step % 7], 10 * (step % 7) + random.random()) for step in range(90)
    ],
    "wind directions with their degrees": wind,
    "a prevailing wind": lambda random: [
        (600 * step, WINDS[round(value / 45) % 8], value)
        for step, value in enumerate(int(random.gauss(0, 50)) % 360 for _ in range(500))
    ],
    "wind at irregular times": lambda random: [
        (time, *row[1:]) for time, row in zip(irregular(random, 300), wind(random), strict=True)
    ],
    "a vane with eight positions": lambda random: [
        (time, text, value // 45 * 45) for time, text, value in ONE_DEVICE["wind at irregular times"](random)
    ],
    "a compressor that follows demand": lambda random: at_levels(
        random, {"load": 6.5, "unload": 7.5}, 0.03, ["load", "unload"] * 100, irregular(random, 200, 30)
    ),
    "errors with a fixed number": lambda random: [
        (60 * step, *(("ERR", -127) if random.random() < 0.2 else ("OK", random.gauss(21, 0.1))))
        for step in range(500)
    ],
    "a tariff for one hour a day": lambda random: at_levels(
        random, {"peak": 0.4, "base": 0.1}, 0, (["peak"] + ["base"] * 23) * 20, range(0, 20 * DAY, 3_600)
    ),
    "lasting states": lambda random: heater(random, ["heat"] * 3 + ["idle"] * 9, range(0, 18_000, 60)),
    "changes of a state": lambda random: heater(random, ["heat", "idle"], irregular(random, 100, 60, 3_000)),
    "a timer's switch": lambda random: heater(random, ["on", "off"], range(0, 6_000, 60)),
    "numbers that do not follow": lambda random: measured(
        random, in_turn(["Bad", "Flur"], range(0, 6_000, 60))
    ),
    "rare notes": lambda random: heater(
        random, ["defrost", "", "", "", "done", "", "", ""], range(0, 6_000, 60)
    ),
}


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("kind", ONE_DEVICE)
def test_the_texts_of_one_device_are_left_out(tmp_path, kind, seed):
    rows = ONE_DEVICE[kind](Random(seed))
    assert len(read(tmp_path, table(rows))["logger", "t"]) == len(rows)


def test_states_that_alternate_by_the_clock_look_like_two_sensors(tmp_path):
    rows = at_levels(Random(0), {"load": 6.5, "unload": 7.5}, 0.03, ["load", "unload"] * 100)
    with pytest.raises(FileRefused, match="--leave-out Messstelle"):
        read(tmp_path, table(rows))


@pytest.mark.parametrize("is_late", [False, True])
def test_a_sensor_is_found_at_either_end_of_a_long_table(tmp_path, monkeypatch, is_late):
    monkeypatch.setattr(blocks, "BLOCK_CHARACTERS", 2_000)
    monkeypatch.setattr(mixing, "TURN_ROWS", 100)
    texts = ["Küche"] * 1_000 + list(islice(cycle(["Truhe", "Küche"]), 100))
    rows = measured(Random(0), in_turn(texts if is_late else texts[::-1], range(0, 66_000, 60)))
    with pytest.raises(FileRefused, match="take turns"):
        read(tmp_path, table(rows))


@pytest.mark.parametrize("count", [63, 64, 65])
def test_only_few_texts_name_sensors(tmp_path, count):
    content = table((step, f"r{step % count}", step % count) for step in range(10 * count))
    if count > 64:
        assert len(read(tmp_path, content)) == 1
    else:
        with pytest.raises(FileRefused, match="take turns"):
            read(tmp_path, content)
