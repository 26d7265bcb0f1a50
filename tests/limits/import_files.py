"""Files for `import`: long, wide, repeated and nearly valid. The command runs in this process."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from appliance.cli.main import run
from tests.limits.case import Case, Target

START_S: Final = 1_767_225_600


def file(name: str, make: Callable[[int], str], size: int, outcomes: str = "read") -> Case:
    def send(target: Target, size: int) -> str:
        path = target.node.data.with_name("readings.csv")
        path.write_text(make(size))
        status = run(["import", "--dry-run", "--endpoint", target.node.client_address, str(path)])
        return {0: "read", 1: "refused", 2: "refused"}[status]

    return Case(name, send, size, outcomes, is_command=True)


def header(count: int) -> str:
    return "time," + ",".join(f"c{column}" for column in range(count)) + "\n"


def rows(count: int, rest: str) -> str:
    return "".join(f"{START_S + row},{rest}\n" for row in range(count))


CASES: Final = [
    file("many rows", lambda count: header(1) + rows(count, "1.5"), 100_000),
    file("many columns", lambda count: header(count) + rows(3, ",".join(["1"] * count)), 5_000),
    file(
        "short rows below many columns",
        lambda count: header(count // 20) + rows(count, "1"),
        50_000,
        "read refused",
    ),
    file(
        "titles with dates",
        lambda count: "Start date,2026-01-01\nTime zone,UTC\n" * count + header(1) + rows(3, "1"),
        1_000,
    ),
    file(
        "a column of devices",
        lambda count: (
            "time,device_no,t\n" + "".join(f"{START_S + row},{row % 900},1\n" for row in range(count))
        ),
        50_000,
        "refused",
    ),
    file("empty lines", lambda count: header(1) + rows(3, "1") + "\n" * count + rows(4, "1"), 1_000_000),
    file("a long time", lambda count: header(1) + "1" * count + ",1\n", 100_000, "refused"),
    file(
        "digits that end in a letter",
        lambda count: header(1) + rows(3, "1" * count + "x"),
        100_000,
        "refused",
    ),
    file(
        "a quote without an end",
        lambda count: header(1) + rows(1, '"') + rows(count, "1"),
        100_000,
        "refused",
    ),
    file(
        "line protocol",
        lambda count: "".join(f"m,a=b v=1 {START_S + row}\n" for row in range(count)),
        100_000,
    ),
]
