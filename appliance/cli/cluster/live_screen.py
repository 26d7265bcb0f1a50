"""Draws the live view in a terminal, in place, with Rich."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from rich.console import Console, Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from appliance.cli.cluster.live_view import VALUE_COLUMNS, View
from appliance.cli.output import Row
from appliance.cli.standard_streams import unescaped_output
from appliance.cli.tables import readable
from appliance.util.units import format_size

ROLE_STYLES: Final = {"leader": "bold green", "unreachable": "bold red", "quarantined": "bold red"}


@contextmanager
def screen() -> Iterator[Callable[[View], None]]:
    """Yield a function that draws a view over the one before."""
    with Live(console=Console(file=unescaped_output()), auto_refresh=False, screen=False) as display:
        yield lambda view: display.update(renderable(view, display.console), refresh=True)


def renderable(view: View, console: Console) -> Group:
    """Render the view with Rich. Only as many latest values are shown as fit, so that nothing scrolls."""
    cluster = Group(
        Text(view.headline, style="bold"),
        _node_table(view.nodes),
        *(
            Text(
                f"problem: {readable('alarm', alarm)}",
                style="" if alarm.endswith(view.hints) else "bold red",
            )
            for alarm in view.alarms
        ),
    )
    # Beside the values stand an empty line, their table's header and the last line.
    fitting = max(0, console.height - len(console.render_lines(cluster)) - 3)
    hidden = len(view.values) - fitting
    more = f"{hidden:,} more: raftberry latest. " if hidden > 0 else ""
    ending = Text(f"{more}Ctrl-C to quit", style="dim")
    return Group(cluster, Text(), _value_table(view.values[:fitting]), ending)


def _node_table(nodes: Sequence[Row]) -> Table:
    table = Table(expand=True, box=None)
    for title in ("node", "role", "term", "applied", "lag", "readings/s", "stored"):
        table.add_column(title, justify="left" if title in ("node", "role") else "right", no_wrap=True)
    for row in nodes:
        size = row["stored_bytes"]
        rate = row["readings_per_second"]
        role = str(row["role"])
        cells = [
            str(row["name"]),
            role,
            *("-" if row[key] is None else f"{row[key]:,}" for key in ("term", "applied_index", "lag")),
            f"{rate:,.1f}" if isinstance(rate, float) else "-",
            format_size(size) if isinstance(size, int) else "-",
        ]
        table.add_row(*cells, style=ROLE_STYLES.get(role, ""))
    return table


def _value_table(values: Sequence[Row]) -> Table:
    table = Table(expand=True, box=None)
    for title in VALUE_COLUMNS:
        # Rich narrows the columns that may wrap first. No cell does wrap: each value has one line.
        table.add_column(title, justify="right" if title == "value" else "left", no_wrap=title == "time")
    for row in values:
        table.add_row(*(Text(readable(column, row[column]), no_wrap=True) for column in VALUE_COLUMNS))
    return table
