"""Types the commands of a page of the manual, and compares their output with the page."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct

from tests.docs.pages import code_of
from tests.process.support.nodes import ROOT
from tests.system.house.house import House

GETTING_STARTED: Final = ROOT / "docs/start/getting-started.md"
PYTHON_GUIDE: Final = ROOT / "docs/write/python.md"

LEFT_OUT: Final = "…"
"""A line of the page that stands for any lines of output."""

_SECTION: Final = re.compile(r"^## (\d+\. [^\n]*)\n(.*?)(?=^## |\Z)", re.MULTILINE | re.DOTALL)
_BLOCK: Final = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_COMMAND: Final = re.compile(r"^pi@(\S+):~ \$ (.*)\n((?:(?!pi@).*\n)*)", re.MULTILINE)
_VARIES: Final = (
    (re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d{3})? \S+"), "TIME"),
    (re.compile(r"rb([jt])1_[\w.…-]+"), r"SECRET-\1"),
    (re.compile(r"login=\S+"), "login=SECRET"),
    (re.compile(r"\b[0-9a-f]{16}\b"), "ID"),
    (re.compile(r"\d[\d.,]*"), "N"),
    (re.compile(r"\s+"), " "),
)


class Command(Struct, frozen=True):
    """A command on the page, with the output that the page shows."""

    host: str
    text: str
    expected: tuple[str, ...]


class Step(Struct, frozen=True):
    """A numbered section. `programs` are the files to save, by the path in their first line."""

    title: str
    commands: tuple[Command, ...]
    programs: dict[str, str]


def steps_of(page: str) -> Iterator[Step]:
    for title, text in _SECTION.findall(page):
        commands, programs = [], {}
        for language, block in _BLOCK.findall(text):
            if language == "console":
                commands += _commands_of(block)
            else:
                programs[block.splitlines()[0].removeprefix("# ")] = block
        yield Step(title, tuple(commands), programs)


def first_program() -> tuple[Command, str, Command]:
    """Return the Python guide's command for a token, its first program, and the command that runs it."""
    token, program, run, *_ = (code.text for code in code_of(PYTHON_GUIDE.read_text("utf-8")))
    return _commands_of(token)[0], program, _commands_of(run)[0]


def _commands_of(block: str) -> list[Command]:
    return [
        Command(host, typed, tuple(output.splitlines())) for host, typed, output in _COMMAND.findall(block)
    ]


def plain(line: str) -> str:
    """Return the text without the parts that differ between machines."""
    for pattern, word in _VARIES:
        line = pattern.sub(word, line)
    return line.strip()


def is_as_shown(found: Sequence[str], expected: Sequence[str]) -> bool:
    """Return whether the output matches the page. Figures, times, ids and secrets may differ, words may not."""
    pattern = "".join("(?:.*\n)*" if line == LEFT_OUT else f"{re.escape(plain(line))}\n" for line in expected)
    return re.fullmatch(pattern, "".join(f"{plain(line)}\n" for line in found)) is not None


def follow(house: House, command: Command, text: str = "") -> list[str]:
    """Type a command of a page, or `text` with its secret filled in. Check and return its output."""
    began = time.monotonic()
    lines = house.machines[command.host].type(text or command.text)
    print(f"[{time.monotonic() - began:5.1f} s] {command.host}: {command.text}", flush=True)
    both = [*(f"page:    {line}" for line in command.expected), *(f"machine: {line}" for line in lines)]
    assert is_as_shown(lines, command.expected), "\n".join(["not as the page says", *both])
    return lines
