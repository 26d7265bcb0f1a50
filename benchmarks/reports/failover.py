"""Renews the published failover by a run of that alone. Systems that it has left out keep their figures."""

from __future__ import annotations

import re
from typing import Final

from benchmarks.harness.figures import Figures
from benchmarks.reports import goals, markdown

ROWS: Final = markdown.SUMMARIES["failover"]

_SENTENCES: Final = (
    (r"(writes usually wait |process dies \| Writes wait )[\d.]+", ("gap-kill",)),
    (r"(, or )[\d.]+(?= s if it hangs)", ("gap-freeze",)),
    (r"(or is cut off \| Writes wait )[\d.]+", ("gap-freeze", "gap-cut")),
)
"""Where the README and the manual name a median, and of which loads."""


def is_alone(figures: Figures) -> bool:
    return bool(figures.values) and figures.values.keys() <= ROWS.keys()


def with_published(figures: Figures, page: str) -> Figures:
    """Add the cells of the page's table that were not measured. Their three numbers give the same cell again."""
    table = page.partition("<!-- begin failover -->\n")[2].splitlines()[: 2 + len(ROWS)]
    (_, *names), _, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in table)
    systems = {shown: system for system, shown in markdown.NAMES.items()}
    united = Figures(titles=figures.titles)
    for key, (_, *cells) in zip(ROWS, rows, strict=True):
        published = {
            systems.get(name, name): [float(number) for number in re.findall(r"[\d.]+", cell)]
            for name, cell in zip(names, cells, strict=True)
            if cell
        }
        united.values[key] = published | figures.values.get(key, {})
    return united


def with_goals(page: str, figures: Figures) -> str:
    """Return the page with new rows for the goals of the failover."""
    verdicts = [verdict for verdict in goals.judge(figures) if verdict.work.startswith("failover gap")]
    rows = markdown.goal_table(verdicts).split("\n", 2)[2]
    return re.sub(r"(?m)(^\| failover gap.*\n)+", lambda _: f"{rows}\n", page)


def with_sentences(page: str, figures: Figures) -> str:
    """Return the page with our medians in its sentences."""
    for pattern, loads in _SENTENCES:
        if medians := [median for load in loads if (median := figures.median(load, "gap", goals.OURS))]:
            page = re.sub(pattern, rf"\g<1>{max(0.1, *medians):.1f}", page)
    return page
