"""Extracts links, headings and code from the pages for users."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from textwrap import dedent
from typing import Final

from msgspec import Struct

ROOT: Final = Path(__file__).resolve().parents[2]
FOLDERS: Final = ("appliance", "benchmarks", "docs", "packaging", "tests")
PAGES: Final = sorted(
    [*ROOT.glob("*.md"), *(page for folder in FOLDERS for page in (ROOT / folder).rglob("*.md"))]
)

_FENCE: Final = re.compile(r"^ *(```+)(\w*)[^\n]*\n(.*?)^ *\1\s*$", re.MULTILINE | re.DOTALL)
_INDENTED: Final = re.compile(r"(?:(?<=\n\n)|\A)((?:    .*\n|\n(?=    ))+)")
_SPAN: Final = re.compile(r"(?<!`)`([^`]+)`(?!`)")
_LINK: Final = re.compile(r"!?\[(?:[^\[\]]|\[[^\]]*\])*\]\(([^()\s]+)\)")
_HEADING: Final = re.compile(r"^#{1,6} (.+)$", re.MULTILINE)


class Code(Struct, frozen=True):
    """A piece of code on a page. `kind` is `span`, a fence's language such as `console`, or "" if it is indented."""

    kind: str
    text: str


def code_of(page: str) -> Iterator[Code]:
    """Yield the fenced blocks, the indented blocks and the spans. Blocks may be part of a numbered step."""
    for fence in _FENCE.finditer(page):
        yield Code(fence[2], dedent(fence[3]))
    prose = _FENCE.sub("", page)
    for block in _INDENTED.finditer(prose):
        yield Code("", dedent(block[1]))
    for span in _SPAN.finditer(_INDENTED.sub("\n", prose)):
        yield Code("span", span[1])


def links_of(page: str) -> Iterator[str]:
    """Return the link targets within the repository."""
    prose = _SPAN.sub("", _FENCE.sub("", page))
    for target in _LINK.findall(prose):
        if not re.match(r"[a-z]+:", target):
            yield target


@cache
def anchors_of(page: str) -> set[str]:
    """Return the anchors that Markdown renderers make from a page's headings."""
    found: set[str] = set()
    for heading in _HEADING.findall(_FENCE.sub("", page)):
        text = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading).strip().lower()
        anchor = re.sub(r"[^\w\- ]", "", text).replace(" ", "-")
        number, base = 0, anchor
        while anchor in found:
            number += 1
            anchor = f"{base}-{number}"
        found.add(anchor)
    return found
