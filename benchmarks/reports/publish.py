"""Combines the slices of a run into the charts and figures of docs/start/performance.md and benchmarks/README.md."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from benchmarks.harness.figures import Figures, merge
from benchmarks.reports import charts, failover, goals, markdown
from benchmarks.reports.shapes import shape_table

ROOT: Final = Path(__file__).resolve().parents[2]
PAGE: Final = ROOT / "docs" / "start" / "performance.md"
"""The page with the figures that matter most to users."""

FULL: Final = ROOT / "benchmarks" / "README.md"
"""The page with all figures and their spread."""

README: Final = ROOT / "README.md"

PICTURES: Final = ROOT / "docs" / "pictures"

MARK: Final = re.compile(r"(<!-- begin (\w+) -->\n).*?(<!-- end \2 -->)", re.DOTALL)
"""The pattern of a generated part of a page. Only the text between its marks is replaced."""


def publish(paths: Sequence[Path]) -> None:
    """Update pages and charts from the raw files in `paths`, given oldest first."""
    slices = [json.loads(path.read_text("utf-8")) for path in paths]
    figures = merge(Figures.from_json(one["figures"]) for one in slices)
    failures = markdown.all_failures(figures)
    if failover.is_alone(figures):
        if figures.failures:
            raise SystemExit(f"nothing was published, because this run has failed:\n{failures}")
        names = ", ".join(markdown.NAMES.get(system, system) for system in figures.systems())
        figures = failover.with_published(figures, FULL.read_text("utf-8"))
        table = markdown.summary(figures, failover.ROWS)
        texts = {"failover": f"{table}\n\nThe figures of {names} are of a later run. {setting(slices)}"}
    else:
        texts = parts(slices, figures)
    for path in charts.draw(figures, PICTURES):
        print(path.relative_to(ROOT))
    for page in (README, PAGE, FULL):
        text = failover.with_goals(fill(page.read_text("utf-8"), texts), figures)
        page.write_text(failover.with_sentences(text, figures), "utf-8")
    print(texts.get("goals") or texts["failover"])
    print(failures)


def parts(slices: Sequence[Mapping[str, Any]], figures: Figures) -> dict[str, str]:
    """Return the text for each marked part of the pages."""
    return {
        "setting": setting(slices),
        **{name: markdown.summary(figures, rows) for name, rows in markdown.SUMMARIES.items()},
        # With ranges, the rivals do not fit the width of the guide. It has a table of its own for etcd.
        "rivals": markdown.summary(figures.without("etcd"), markdown.SUMMARIES["rivals"], has_ranges=False),
        "panels": markdown.panel_table(figures),
        "goals": markdown.goal_table(goals.judge(figures)),
        "shapes": shape_table(figures),
        "client": markdown.client_note(figures),
        "floor": markdown.floor_table(figures),
        "figures": markdown.other_tables(figures),
        "failures": markdown.published_failures(figures),
    }


def fill(page: str, texts: Mapping[str, str]) -> str:
    """Return the page with these marked parts replaced. Other marks belong to another command, and stay."""
    return MARK.sub(
        lambda found: f"{found[1]}{texts[found[2]]}\n{found[3]}" if found[2] in texts else found[0], page
    )


def setting(slices: Sequence[Mapping[str, Any]]) -> str:
    """Describe the machine, the versions and the commands of the measurement."""
    versions = {name: version for one in slices for name, version in one["versions"].items()}
    commands = dict.fromkeys(one["command"] for one in slices)
    loads = [one["load_average"] for one in slices]
    quick = (
        " **A quick look, one short round each: no result.**"
        if any("--quick" in one for one in commands)
        else ""
    )
    described = ", ".join(f"{name} {version}" for name, version in versions.items())
    return "\n".join(
        [
            f"Measured on {slices[-1]['machine']}. Peers: {described or 'none'}."
            f" Load average at the start: {max(loads):.1f}.{quick}",
            "",
            *(f"    {command}" for command in commands),
        ]
    )
