"""Discovery gives words to the numbers in which states are stored."""

from __future__ import annotations

from typing import Any

import pytest

from appliance import limits
from appliance.devices.description import Description, Kind

DOOR = {"stat_t": "a/b", "dev_cla": "door", "pl_on": 22, "pl_off": 23}
DOOR_TOPIC = "homeassistant/binary_sensor/a/config"


async def described(house, platform: str, **fields: Any) -> Description:
    await house.send((f"homeassistant/{platform}/a/config", {"stat_t": "a/b", **fields}))
    return house.describe("a", "b")


@pytest.mark.parametrize(
    ("template", "words"),
    [
        ('{{ {0: "idle",8: "Motion, or not"}[value] | default(value) }}', {0: "idle", 8: "Motion, or not"}),
        ("{{ {'-1': 'fault', '2': 'hot',}.get(value, 'unknown') }}", {-1: "fault", 2: "hot"}),
        ("{{ ['rest', 'wash', 'spin'][value | int] }}", {0: "rest", 1: "wash", 2: "spin"}),
        ("{% set m = {3: 'a', 4: 'b'} %} {{ m[value] if value in m.keys() else 'c' }}", {3: "a", 4: "b"}),
        ("{%- set v = value | int -%}{% set m = {3: 'a', 4: none} %}{{ m.get(v) }}", {3: "a"}),
        ("{{ 'low' if value == 1 else 'high' if value == 2 else value }}", {1: "low", 2: "high"}),
        ("{{ 'full' if value else 'empty' }}", {0: "empty", 1: "full"}),
        (
            "{% if value == '2' %} Heats up {% elif value == 5 %}{{ 'gone' }}{% else %}odd{% endif %}",
            {2: "Heats up", 5: "gone"},
        ),
        ("{{ {0: 0, 1: 50, 2: 100}[value] }}", {}),
        ("{{ ['a', 'b'][value - 1] }}", {}),
        ("{{ ['a', 'b'][value] if other else 'c' }}", {}),
        ("{{ 'a' if value > 1 else 'b' }}", {}),
        ("{{ 'a' if not value else 'b' }}", {}),
        ("{{ {'on': 'a', 'open': 'b'}[value] }}", {}),
    ],
)
async def test_a_template_that_looks_up_texts_gives_words(
    house, template: str, words: dict[float, str]
) -> None:
    one = await described(house, "sensor", val_tpl=template)
    assert (one.all_words, one.kind is Kind.STATE) == (words, bool(words))


@pytest.mark.parametrize(
    ("platform", "fields", "words"),
    [
        ("binary_sensor", DOOR, {22: "open", 23: "closed"}),
        (
            "binary_sensor",
            {"dev_cla": "door", "val_tpl": "{{ {22: 'ON', 23: 'OFF'}[value] }}"},
            {22: "open", 23: "closed"},
        ),
        (
            "lock",
            {"stat_locked": "255", "stat_unlocked": "0", "stat_jam": 254},
            {0: "unlocked", 254: "jammed", 255: "locked"},
        ),
        ("select", {"options": ["Off", "on", "previous", "5"]}, {0: "Off", 1: "on"}),
        ("select", {"ops": ["off", "0", "open"]}, {1: "open"}),
        ("sensor", {"unit_of_meas": "W", "val_tpl": "{{ {0: 'off'}[value] | default(value) }}"}, {}),
        (
            "climate",
            {"mode_stat_t": "a/b", "mode_stat_tpl": "{{ {0: 'off', 11: 'heat'}[value] }}"},
            {0: "off", 11: "heat"},
        ),
    ],
)
async def test_payloads_and_options_give_words(
    house, platform: str, fields: dict[str, Any], words: object
) -> None:
    assert (await described(house, platform, **fields)).all_words == words


async def test_words_past_the_limit_are_left_out(house) -> None:
    table = dict.fromkeys(range(2, limits.NUMBER_WORDS_MAX + 3), "word")
    one = await described(house, "sensor", val_tpl=f"{{{{ {table}[value] }}}}")
    assert list(one.all_words) == list(table)[:-1]
