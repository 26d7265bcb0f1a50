"""Answers SELECT."""

from __future__ import annotations

from appliance.influxql.answer_times import time_format
from appliance.influxql.grouping import find_members
from appliance.influxql.port import IsVisible, Node
from appliance.influxql.raw_select import select_readings
from appliance.influxql.results import Table
from appliance.influxql.statements import Select
from appliance.influxql.windowed import select_aggregates


async def select(
    node: Node, is_visible: IsVisible | None, statement: Select, now_ns: int, epoch: str
) -> list[Table]:
    """Return a table for each group that has readings. Raises StatementError, NotApplied."""
    members = await find_members(node, is_visible, statement)
    if not members.of_series or statement.start_ns >= statement.end_ns:
        return []
    write_time = time_format(epoch, statement.timezone)
    if statement.items[0].aggregate is None:
        return await select_readings(members, statement, write_time)
    return await select_aggregates(members, statement, now_ns, write_time)
