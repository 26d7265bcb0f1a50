"""Prints docs/reference/problems.md, with the facts of each code taken from the program. Called by script/generate.

The tables are written by hand, and name the codes in their last column. This script completes those cells, and makes
the page's last table.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from appliance.alarms.notifications import UNREACHED_AFTER_NS
from appliance.problems import PROBLEMS, Notify, ProblemKind, Route
from appliance.util.units import duration_text

PAGE: Final = Path(__file__).resolve().parents[1] / "docs/reference/problems.md"
CODES_CELL: Final = re.compile(r"\| (`\w+`(?:, `\w+`)*)(?::[^|\n]*)? \|$", re.MULTILINE)
LAST_HEAD: Final = "| the notification is sent | codes |\n|---|---|\n"

SPECIAL_ROUTES: Final = {
    Route.LOG: "through the log, like that of an alarm. The history has it under the name `[nodes]`",
    Route.MINORITY: "directly, as one message about the lost majority from one of the remaining nodes",
    Route.ALARM: "directly, and only to the targets of the alarm that it concerns",
}
"""The routes that the last table lists. The page describes the usual ones in a sentence."""


def completed_cell(cell: re.Match[str]) -> str:
    """Return a cell of codes with their facts. Codes that share a cell must have the same facts."""
    (facts,) = {facts_of(PROBLEMS[code]) for code in re.findall(r"\w+", cell[1])}
    return f"| {cell[1]}: {facts} |"


def facts_of(kind: ProblemKind) -> str:
    facts = [str(kind.severity)]
    if not kind.is_public:
        facts.append("private")
    if kind.notify:
        facts.append(notified(kind.notify))
    return ", ".join(facts)


def notified(notify: Notify) -> str:
    # A target counts as not reached only after a time of its own.
    after_ns = notify.after_ns + (UNREACHED_AFTER_NS if notify.is_about_targets else 0)
    delay = f"after {duration_text(after_ns)}" if after_ns else "at once"
    return f"notified {delay}{', also with `--no-node-problems`' if notify.to_all else ''}"


if __name__ == "__main__":
    print(CODES_CELL.sub(completed_cell, PAGE.read_text("utf-8").partition(LAST_HEAD)[0]) + LAST_HEAD, end="")
    for route, words in SPECIAL_ROUTES.items():
        codes = sorted(code for code, kind in PROBLEMS.items() if kind.notify and kind.notify.route is route)
        print(f"| {words} | {', '.join(f'`{code}`' for code in codes)} |")
