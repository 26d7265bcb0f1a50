"""Prints docs/reference/problems.md, with its last table made from the program's. Called by script/generate."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from appliance.alarms.notifications import UNREACHED_AFTER_NS
from appliance.problems import PROBLEMS, Notify, Route
from appliance.util.units import duration_text

PAGE: Final = Path(__file__).resolve().parents[1] / "docs/reference/problems.md"
HEAD: Final = "| code | severity | text | alarm targets are notified |\n|---|---|---|---|\n"

SENDERS: Final = {
    Route.NODE: "by the node",
    Route.LEADER: "by the leader",
    Route.LOG: "through the log",
    Route.MINORITY: "as a lost majority",
    Route.ALARM: "by the leader, if they are the alarm's",
    Route.STANDBY: "by the node",
}


def notified(notify: Notify | None) -> str:
    if notify is None:
        return "no"
    # A target counts as not reached only after a time of its own.
    after_ns = notify.after_ns + (UNREACHED_AFTER_NS if notify.is_about_targets else 0)
    delay = f"after {duration_text(after_ns)}" if after_ns else "at once"
    return f"{SENDERS[notify.route]}, {delay}{', also with `--no-node-problems`' if notify.to_all else ''}"


if __name__ == "__main__":
    print(PAGE.read_text("utf-8").partition(HEAD)[0] + HEAD, end="")
    for code, kind in sorted(PROBLEMS.items()):
        print(
            f"| `{code}` | {kind.severity} | {'public' if kind.is_public else 'private'} | {notified(kind.notify)} |"
        )
