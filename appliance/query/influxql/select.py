"""Answers the statements of a request, one after the other."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Final

from appliance.limits import KIB
from appliance.node.budget import Budget
from appliance.node.interfaces import IsVisible
from appliance.query.influxql.costs import RESPONSE_BYTES, Context
from appliance.query.influxql.grouping import find_members
from appliance.query.influxql.raw_select import select_readings
from appliance.query.influxql.response_times import time_format
from appliance.query.influxql.results import BEGINNING, END, Table, encode_result
from appliance.query.influxql.show import RETENTION_POLICIES, databases, show
from appliance.query.influxql.statements import (
    CreateDatabase,
    Select,
    ShowDatabases,
    ShowRetentionPolicies,
    Statement,
)
from appliance.query.influxql.windowed import select_aggregates
from appliance.query.interfaces import QueryNode

PIECE_BYTES: Final = 64 * KIB
"""The size from which a piece of an answer is sent by itself."""


async def answer(
    node: QueryNode,
    is_visible: IsVisible | None,
    budget: Budget,
    statements: Sequence[Statement],
    parameters: Mapping[str, str],
    now_ns: int,
) -> list[bytearray]:
    """Return the JSON of all results, in pieces whose memory stays reserved. Raises StatementError, NotApplied."""
    pieces = [bytearray(BEGINNING)]

    def encode(number: int, tables: Iterable[Table]) -> None:
        for piece in encode_result(number, tables):
            budget.charge(RESPONSE_BYTES, len(piece))
            budget.reserve(len(piece))
            if len(pieces[-1]) >= PIECE_BYTES:
                pieces.append(bytearray())
            pieces[-1] += piece

    for number, statement in enumerate(statements):
        with budget.reservation() as memory:
            context = Context(node, is_visible, budget, memory)
            await budget.in_thread(
                partial(encode, number, await _run(context, statement, parameters, now_ns))
            )
    pieces[-1] += END
    return pieces


async def _run(
    context: Context, statement: Statement, parameters: Mapping[str, str], now_ns: int
) -> Iterable[Table]:
    match statement:
        case CreateDatabase():
            return []
        case ShowDatabases():
            return [databases(parameters.get("db", ""))]
        case ShowRetentionPolicies():
            return [RETENTION_POLICIES]
        case Select():
            return await _select(context, statement, now_ns, parameters.get("epoch", ""))
        case _:
            return await show(context, statement)


async def _select(context: Context, statement: Select, now_ns: int, epoch: str) -> Iterable[Table]:
    """Return a table for each group that has readings."""
    members = await find_members(context, statement)
    if not members.of_series or statement.start_ns >= statement.end_ns:
        return []
    write_time = time_format(epoch, statement.timezone)
    if statement.items[0].aggregate is None:
        return await select_readings(members, statement, write_time, context.budget)
    return await select_aggregates(members, statement, now_ns, write_time, context.budget)
