"""What the live view shows, in a terminal or as plain text."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final

from appliance.cli.cluster import survey
from appliance.cli.output import Row
from appliance.cli.tables import readable, render_table
from appliance.problems import Severity
from appliance.util.plural import counted

SNAPSHOT_VALUES_MAX: Final = 15
"""The number of latest values in a snapshot. A terminal shows as many as fit."""

NODE_COLUMNS: Final = (
    "name",
    "role",
    "term",
    "applied_index",
    "lag",
    "readings_per_second",
    "stored_bytes",
)
VALUE_COLUMNS: Final = ("sensor", "metric", "value", "time")


class View:
    """The state of the cluster at one moment."""

    def __init__(self, responses: Sequence[survey.Answer], values: Sequence[Row]) -> None:
        self.nodes = survey.rows(responses)
        self.alarms = [
            *survey.alarms(responses),
            *(response.problem for response in responses if response.problem),
        ]
        self.hints = tuple(
            problem.text
            for _, status in survey.statuses_of(responses)
            for problem in status.problems
            if problem.severity == Severity.HINT.value
        )
        self.has_quorum = survey.has_quorum(responses)
        self.values = values
        leader = survey.leader_of(responses)
        self.headline = "no leader"
        if leader is not None:
            rate = leader.readings_per_second
            self.headline = (
                f"{leader.name} leads in term {leader.term}, {rate:,.1f} readings/s, "
                f"{counted(leader.reading_count, spec=',')} "
                f"in {leader.series_count + leader.text_series_count:,} series"
            )

    def as_text(self) -> str:
        """Render the view as plain text, for a pipe or a log."""
        parts = [f"{time.strftime('%H:%M:%S')} {self.headline}", render_table(self.nodes, NODE_COLUMNS)]
        if self.values:
            parts.append(render_table(self.values[:SNAPSHOT_VALUES_MAX], VALUE_COLUMNS))
        return "\n".join([*parts, *(f"alarm: {readable('alarm', alarm)}" for alarm in self.alarms)]) + "\n"
