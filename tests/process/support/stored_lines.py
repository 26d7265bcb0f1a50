"""Series that Home Assistant and Telegraf wrote to a version without origins go on in this one.

tests/data/lines-364952f.backup has the first two rounds, as 0.1.0 stored them.
"""

from __future__ import annotations

from typing import Any, Final
from urllib.parse import urlencode

import httpx

from tests.process.support.client import all_readings
from tests.process.support.logins import fetch
from tests.process.support.nodes import Node

NAME: Final = "n1"
FIRST_SECOND: Final = 1_750_000_000
LONG_TAG: Final = "x" * 300
"""The value of a tag that does not fit into a name."""


def write_round(node: Node, number: int) -> None:
    """Write the lines that both programs send in one minute."""
    lines = [
        f'°C,domain=sensor,entity_id=hall,area=Hall value={19 + number},friendly_name_str="Hall"',
        f'°C,domain=sensor,entity_id=freezer,area=Cellar value={-19 - number},friendly_name_str="Freezer"',
        f"disk,device=sda1,host=pi,path=/boot used={100 + number}i,ro=false",
        f"procstat,host=pi,command={LONG_TAG},user=root cpu.usage={number}.5",
    ]
    body = "".join(f"{line} {FIRST_SECOND + 60 * number}\n" for line in lines)
    answer = fetch(node, "/write?precision=s", body)
    assert answer.status_code == httpx.codes.NO_CONTENT, answer.text


def ask(node: Node, statement: str) -> list[tuple[dict[str, str], list[Any]]]:
    """Return the tags of each table of an answer, and its last column."""
    answer = fetch(node, f"/query?{urlencode({'q': statement})}")
    (result,) = answer.json()["results"]
    assert "error" not in result, result
    return [
        (table.get("tags", {}), [row[-1] for row in table["values"]]) for table in result.get("series", [])
    ]


def check_written_on(node: Node) -> None:
    """Write a third round to a running node that has two old ones, and check it."""
    before = all_readings(node.channel, "*", "*")
    assert sorted(map(len, before.values())) == [2] * 5
    write_round(node, 2)
    for _ in range(2):
        after = all_readings(node.channel, "*", "*")
        assert {name: len(readings) for name, readings in after.items()} == dict.fromkeys(before, 3)
        assert ask(node, 'SELECT value FROM "°C" GROUP BY area') == [
            ({"area": "Cellar"}, [-19, -20, -21]),
            ({"area": "Hall"}, [19, 20, 21]),
        ]
        assert ask(node, "SELECT friendly_name_str FROM \"°C\" WHERE area = 'Hall'") == [({}, ["Hall"])]
        assert ask(node, "SELECT used FROM disk GROUP BY *") == [
            ({"device": "sda1", "host": "pi", "path": "/boot"}, [100, 101, 102])
        ]
        statement = f"SELECT \"cpu.usage\" FROM procstat WHERE command = '{LONG_TAG}' AND \"user\" = 'root'"
        assert ask(node, statement) == [({}, [0.5, 1.5, 2.5])]
        node.kill()
        node.serve()
