"""Answers the statements of a request, one after the other."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from functools import cache, lru_cache, partial
from typing import Final

from appliance.influxql.answer_buffer import AnswerBuffer
from appliance.influxql.corrected.continued import count_once
from appliance.influxql.corrected.levelling import level
from appliance.influxql.costs import RESPONSE_BYTES, AnswerTooLarge, Context
from appliance.influxql.engine.fetch import Scan, fetch
from appliance.influxql.engine.texts import Texts
from appliance.influxql.evaluation import Workspace
from appliance.influxql.execution import readable_span
from appliance.influxql.expressions import Select
from appliance.influxql.finding import open_catalog
from appliance.influxql.incomplete.dropped import calls_aggregate, wants_roll_ups
from appliance.influxql.planning import Planner, buckets_of, shape_of
from appliance.influxql.results import BEGINNING, END, Table, encode_result
from appliance.influxql.show import databases, retention_policies, show
from appliance.influxql.statements import (
    CreateDatabase,
    Show,
    ShowDatabases,
    ShowRetentionPolicies,
    Statement,
)
from appliance.influxql.tables import select_tables, streamed_tables
from appliance.names.buckets import Bucket
from appliance.node.budget import Budget
from appliance.node.interfaces import IsVisible
from appliance.node.standby import AnyNode
from appliance.tsdb.encoding.series_keys import SeriesKey

SHAPES_REMEMBERED: Final = 512
"""Enough for the panels of several dashboards."""

EXPECTED_SERIES_MAX: Final = 32
"""The most series that are remembered for a shape. Beside the work on more, a switch of threads does not count."""


class _NeedsRollUps(Exception):
    """A statement reaches dropped readings. Few do, so the first scan is opened without roll-ups."""


async def answer(
    node: AnyNode,
    is_visible: IsVisible | None,
    budget: Budget,
    statements: Sequence[Statement],
    parameters: Mapping[str, str],
    now_ns: int,
    buffer: AnswerBuffer,
) -> None:
    """Run the statements of a request in order, and add the JSON of all results to `buffer`.

    Raises StatementError, NotApplied.
    """
    buffer.add(BEGINNING)

    def encode(
        number: int, tables: Iterable[Table], warnings: Sequence[str] = (), *, streams: bool = False
    ) -> None:
        for piece in encode_result(number, tables, warnings, is_chunked=parameters.get("chunked") == "true"):
            budget.charge(RESPONSE_BYTES, 0 if streams else len(piece))
            buffer.add(piece)
            if streams:
                buffer.drain()

    bucket = Bucket(parameters.get("db", ""), parameters.get("rp", ""))
    for number, statement in enumerate(statements):
        with budget.reservation() as memory:
            context = Context(node, is_visible, budget, memory, node.state.settings.separated, bucket)
            if isinstance(statement, Select):
                await _select(
                    context, statement, now_ns, parameters.get("epoch", ""), partial(encode, number)
                )
            else:
                await budget.in_thread(partial(encode, number, await _shown(context, statement)))
    buffer.add(END)


async def _shown(context: Context, statement: Show | CreateDatabase) -> Iterable[Table]:
    match statement:
        case CreateDatabase():
            return []
        case ShowDatabases():
            return [databases(context)]
        case ShowRetentionPolicies():
            return [retention_policies(context, statement.bucket)]
        case _:
            return await show(context, statement)


async def _select(
    context: Context,
    statement: Select,
    now_ns: int,
    epoch: str,
    encode: Callable[..., None],
) -> None:
    """Plan a SELECT, run it on a snapshot of its series, and pass its tables and warnings to `encode`."""
    budget = context.budget
    buckets = [*map(context.completed, buckets_of(statement))]
    catalog = await open_catalog(context, buckets, with_dropped=calls_aggregate(statement))
    planner = Planner(context, catalog)
    planned = cache(partial(planner.plan, statement))

    def compute(keys: list[SeriesKey], scan: Scan) -> None:
        plan = planned()
        if keys != planner.keys:
            return
        readable = readable_span(plan, now_ns)
        if scan.roll_ups is None and wants_roll_ups(plan, scan, readable):
            raise _NeedsRollUps
        workspace = Workspace(
            catalog,
            scan,
            Texts(scan, context.memory),
            budget,
            context.memory,
            now_ns,
            is_descending=bool(statement.newest_first),
            readable=readable,
        )
        level(plan, workspace, starts=count_once(plan, workspace))
        try:
            tables, warnings = select_tables(plan, workspace, epoch)
        except AnswerTooLarge:
            if not plan.is_streamable:
                raise
        else:
            encode(tables, [*planner.warnings, *warnings])
            return
        # Outside the handler, whose traceback holds the rows of the first try.
        with closing(streamed_tables(plan, workspace, epoch)) as tables:
            encode(tables, planner.warnings, streams=True)

    async def run(keys: list[SeriesKey]) -> None:
        with suppress(_NeedsRollUps):
            async with fetch(context.node, budget, keys) as scan:
                await budget.in_thread(partial(compute, keys, scan))
            return
        async with fetch(context.node, budget, keys, with_roll_ups=True) as scan:
            await budget.in_thread(partial(compute, keys, scan))

    # Only the loop can open a scan. With the series of the last time, one job of a thread both plans and computes.
    last_keys = _last_keys(hash((context.bucket, shape_of(statement))))
    expected = last_keys.copy()
    await (run(expected) if expected else budget.in_thread(planned))
    last_keys[:] = planner.keys if len(planner.keys) <= EXPECTED_SERIES_MAX else ()
    if not planner.keys:
        encode([], planner.warnings)
    elif planner.keys != expected:
        await run(planner.keys)


@lru_cache(SHAPES_REMEMBERED)
def _last_keys(_shape_hash: int) -> list[SeriesKey]:
    """Return the list in which statements of one shape leave their series. It is a hint, and decides no answer."""
    return []
