"""Texts that take turns in a column of any name are sensors if the numbers follow them, though no time repeats."""

from __future__ import annotations

from itertools import accumulate, cycle, islice
from random import Random

import pytest

from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table import blocks, mixing
from tests.tools.importer.table.test_files import read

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


SENSORS = {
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
}


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("kind", SENSORS)
def test_sensors_that_take_turns_are_not_mixed(tmp_path, kind, seed):
    random = Random(seed)
    rows = measured(random, SENSORS[kind](random))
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
