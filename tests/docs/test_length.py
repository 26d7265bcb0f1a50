"""The manual stays short: what is looked up by name (API, commands, configuration) does not count."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from tests.docs.pages import ROOT

WORDS_MAX: Final = 9_000
LOOKED_UP: Final = {"api.md", "http-api.md", "commands.md", "configuration.md", "metrics.md"}


def words_in(page: str) -> int:
    """Count the words: pieces between spaces or table borders that contain a letter or a digit."""
    return sum(re.search(r"\w", word) is not None for word in page.replace("|", " ").split())


def manual() -> list[Path]:
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    return [page for page in pages if page.name not in LOOKED_UP]


def test_the_manual_has_at_most_9000_words() -> None:
    words = {str(page.relative_to(ROOT)): words_in(page.read_text("utf-8")) for page in manual()}
    assert sum(words.values()) <= WORDS_MAX, words


def test_borders_and_dashes_do_not_count_as_words() -> None:
    assert words_in("| a | b-c |\n|---|--:|\n- 1,000 `--for` …\n") == 4
