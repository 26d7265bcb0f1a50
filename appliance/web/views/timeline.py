"""The timeline of a state or a text: which value held from when to when, and for how long in all.

A value holds until the next reading or an outage. The numbers and the text of a name make one timeline, because a
thermostat that sends `heat` and `off` over MQTT has both.

Invariant: the memory and the answer are bounded, whatever is stored. The readings are read backwards, so a limit cuts
off the oldest part of a span, and the answer says so.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from typing import Any, Final, Literal

import numpy as np
from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace
from numpy.typing import NDArray

from appliance.node.budget import Budget
from appliance.node.standby import AnyNode
from appliance.node.yielding import maybe_yield
from appliance.times.nanoseconds import MILLISECOND_NS, TIME_MAX
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.query.gaps.outages import Outage
from appliance.tsdb.query.spec import QuerySpec
from appliance.web.views.names import Name
from appliance.web.views.store_reads import as_previewed, in_milliseconds, read_chunks, read_reported
from appliance.web.views.values import as_json_number

CHANGES_MAX: Final = 200
"""The most changes in the list. It is also the most distinct texts, and numbers, before the rest is `other`."""

INTERVALS_MAX: Final = 2_000
"""The most intervals that are drawn."""

KEPT_MAX: Final = 100_000
"""The most changes of text, and of numbers, that are read."""

READINGS_MAX: Final = 3_000_000
"""The most numbers, and texts, that are read where a span has both, so that no repeat can be skipped."""

TEXTS_AT_ONCE: Final = 65_536
"""The texts that wait in memory for the numbers between them: 1 MB."""

Codes = NDArray[np.int64]
"""Indexes into the list of a timeline's states."""


class TimelineState(Struct, kw_only=True):
    """A text, a value, all `other` texts or values, or the sensor's outages."""

    text: str | UnsetType = UNSET
    value: float | str | UnsetType = UNSET
    other: Literal["text", "value", "outage"] | UnsetType = UNSET
    duration_ms: float
    count: int
    """The number of its intervals."""


class TimelineChange(Struct):
    time_ms: float
    state: int
    """The index into `states`."""


class TimelineIntervals(Struct):
    """The begin and the state of each interval to draw, and the number of changes that it stands for."""

    begins_ms: list[float]
    states: list[int]
    counts: list[int]
    shares: list[float]
    """The part of each interval in which its state held."""

    rests: list[int]
    """The state that is drawn for the other part: the most common one in the interval's changes."""


class Timeline(Struct):
    states: list[TimelineState]
    """The states that held in the span, the longest first."""

    changes: list[TimelineChange]
    """The newest changes, the newest first."""

    change_count: int
    stretches: TimelineIntervals
    """The intervals to draw. The field has the name of its key in the JSON."""
    end_ms: float
    is_cut: bool
    """Whether the span has earlier readings than the timeline."""

    is_open: bool
    """Whether the oldest change is only the first reading that was read. Its value may have held for longer."""


class _Readings:
    """The texts or the numbers of a name, as times and codes. They are added from the newest to the oldest."""

    def __init__(self, kind: str, states: list[dict[str, Any]]) -> None:
        self._kind = kind
        self._states = states
        self._codes: dict[object, int] = {}
        self._parts: list[tuple[Times, Codes]] = [(np.empty(0, np.int64), np.empty(0, np.int64))]
        self._count = 0
        self.read_count = 0
        self.is_cut = False

    def add(self, times: Times, codes: Codes) -> None:
        """Keep readings, up to KEPT_MAX in all."""
        room = KEPT_MAX - self._count
        self.is_cut = room < len(times) or self.read_count > READINGS_MAX
        self._count += min(room, len(times))
        self._parts.append((times[:room], codes[:room]))

    def codes_of(self, values: Iterable[object]) -> Codes:
        """Return the code of each value. None stands for any number."""
        return np.array(list(map(self._code_of, values)), np.int64)

    def columns(self) -> tuple[Times, Codes]:
        """Return the times and the codes, the oldest first."""
        times, codes = zip(*self._parts, strict=True)
        return np.concatenate(times)[::-1], np.concatenate(codes)[::-1]

    def _code_of(self, value: object) -> int:
        if value not in self._codes and len(self._codes) >= CHANGES_MAX:
            value = None
        if value not in self._codes:
            self._codes[value] = len(self._states)
            self._states.append({"other": self._kind} if value is None else {self._kind: value})
        return self._codes[value]


async def timeline(node: AnyNode, name: Name, start: int, end: int, *, is_state: bool) -> Timeline:
    """Return the timeline of the span [start, end). Unless `is_state`, all numbers count as one value."""
    states: list[dict[str, Any]] = []
    numbers, texts = _Readings("value", states), _Readings("text", states)
    outages: list[Outage] = []
    if start < end:
        within = QuerySpec(*name, start + 1, end, descending=True)
        # A repeated number is a change if a text came between the two, and the other way round.
        is_mixed = len(await read_chunks(node, replace(within, include_text=True, limit=1))) > 1
        opening = replace(within, start=None, end=start + 1, limit=1)
        for spec in (replace(within, may_skip_repeats=not is_mixed), opening):
            await _read(node, spec, numbers, texts, is_state=is_state)
        asked = QuerySpec(*name, start, end, only_outages=True, caveats_max=KEPT_MAX)
        for spec in (asked, _of_text(asked)) if is_state else (_of_text(asked),):
            outages += (await read_reported(node, spec))[1].outages
    # At the limits, each of these steps takes longer than an event-loop iteration should.
    budget = Budget()
    times, codes = await budget.in_thread(lambda: _changes(numbers, texts, start))
    is_cut = (numbers.is_cut or texts.is_cut) and int(times[0]) > start
    if outages and len(times):
        times, codes = await budget.in_thread(
            lambda: _with_outages(times, codes, outages, len(states), start, end)
        )
        states.append({"other": "outage"})
    return await budget.in_thread(lambda: _describe(times, codes, states, start, end, is_cut=is_cut))


def _of_text(spec: QuerySpec) -> QuerySpec:
    return replace(spec, include_text=True, include_numbers=False)


async def _read(
    node: AnyNode, spec: QuerySpec, numbers: _Readings, texts: _Readings, *, is_state: bool
) -> None:
    """Add the changes among a descending query's readings: some texts, the numbers between them, and so on."""
    while not (numbers.is_cut or texts.is_cut):
        parts = [(np.empty(0, np.int64), np.empty(0, np.int64))]
        async with aclosing(
            _pieces(node, replace(_of_text(spec), limit=spec.limit or TEXTS_AT_ONCE))
        ) as pieces:
            parts += [(times, texts.codes_of(values.tolist())) async for times, values in pieces]
        times, codes = map(np.concatenate, zip(*parts, strict=True))
        has_more = len(times) == TEXTS_AT_ONCE
        between = replace(spec, start=times.item(-1)) if has_more else spec
        await _read_numbers(node, between, numbers, times[::-1].copy(), is_state=is_state)
        is_kept = _may_be_change(codes, numbers.columns()[0].searchsorted(times, side="right"))
        texts.read_count += len(times)
        texts.add(times[is_kept], codes[is_kept])
        if not has_more:
            return
        spec = replace(spec, end=between.start)


async def _read_numbers(
    node: AnyNode, spec: QuerySpec, numbers: _Readings, text_times: Times, *, is_state: bool
) -> None:
    async with aclosing(_pieces(node, spec)) as pieces:
        async for times, values in pieces:
            is_kept = _may_be_change(
                values if is_state else np.zeros(len(times)), text_times.searchsorted(times)
            )
            kept = [as_json_number(value) if is_state else None for value in values[is_kept].tolist()]
            numbers.read_count += len(times)
            numbers.add(times[is_kept], numbers.codes_of(kept))
            if numbers.is_cut:
                return


async def _pieces(node: AnyNode, spec: QuerySpec) -> AsyncGenerator[tuple[Times, NDArray[Any]]]:
    if not node.state.find_series(spec.sensor, spec.metric, is_text=spec.include_text):
        return
    async with aclosing(await node.query(as_previewed(spec))) as result:
        async for chunks in result:
            for chunk in chunks:
                yield chunk.times, chunk.values
                await maybe_yield()


def _may_be_change(values: NDArray[Any], others_before: NDArray[np.intp]) -> NDArray[np.bool_]:
    """Return which readings differ from the one before, or follow one of the other type. They are newest first."""
    is_kept = np.ones(len(values), bool)
    is_kept[:-1] = (values[:-1] != values[1:]) | (others_before[:-1] != others_before[1:])
    return is_kept


def _with_outages(
    times: Times, codes: Codes, outages: list[Outage], outage_code: int, start: int, end: int
) -> tuple[Times, Codes]:
    """Return the changes with one to `outage_code` where each outage starts, and one back where it ends."""
    last_seen, starts, overdue, ends = np.array(outages, np.int64).T
    # The numbers of a name pause while it sends text, and the other way round.
    following = times.searchsorted(last_seen, side="right")
    ends = np.minimum(ends, np.append(times, TIME_MAX)[following])
    is_real = (ends > overdue) & (following > 0)
    starts, ends = starts[is_real], ends[is_real]
    edges = np.union1d(times, np.append(starts, ends))
    edges = edges[max(int(edges.searchsorted(start, side="right")) - 1, 0) : edges.searchsorted(end)]
    held = codes[times.searchsorted(edges, side="right") - 1]
    return edges, np.where(np.isin(edges, starts), outage_code, held)


def _changes(numbers: _Readings, texts: _Readings, start: int) -> tuple[Times, Codes]:
    """Merge numbers and texts, and return the times and state codes at which the state changes, oldest first.

    Of a number and a text with the same time, the text wins.
    """
    columns = [numbers.columns(), texts.columns()]
    # Before the oldest reading of a part that was cut, the other part alone would mislead.
    oldest = [
        int(times[0]) for each, (times, _) in zip((numbers, texts), columns, strict=True) if each.is_cut
    ]
    times, codes = (np.concatenate(each) for each in zip(*columns, strict=True))
    order = np.argsort(times, kind="stable")
    times, codes = times[order], codes[order]
    is_last_of_time = np.ones(len(times), bool)
    is_last_of_time[:-1] = times[:-1] != times[1:]
    times, codes = times[is_last_of_time], codes[is_last_of_time]
    first = max(int(np.searchsorted(times, max([start, *oldest]), side="right")) - 1, 0)
    times, codes = times[first:], codes[first:]
    is_change = np.ones(len(times), bool)
    is_change[1:] = codes[1:] != codes[:-1]
    return times[is_change], codes[is_change]


def _describe(
    times: Times, codes: Codes, states: list[dict[str, Any]], start: int, end: int, *, is_cut: bool
) -> Timeline:
    begins_ms = in_milliseconds(np.maximum(times, start))
    end_ms = end / MILLISECOND_NS
    durations_ms = np.bincount(codes, np.diff(begins_ms, append=end_ms), len(states))
    counts = np.bincount(codes, minlength=len(states))
    # The state that held longest comes first, and states that did not hold in the span are left out.
    order = np.argsort(-durations_ms, kind="stable")
    ranks = np.argsort(order)[codes]
    newest = slice(None, -CHANGES_MAX - 1, -1)
    return Timeline(
        states=[
            TimelineState(**states[code], duration_ms=float(durations_ms[code]), count=int(counts[code]))
            for code in order[: int(ranks.max(initial=-1)) + 1].tolist()
        ],
        changes=[
            TimelineChange(time / MILLISECOND_NS, rank)
            for time, rank in zip(times[newest].tolist(), ranks[newest].tolist(), strict=True)
        ],
        change_count=len(times),
        stretches=_intervals(begins_ms, ranks, end_ms),
        end_ms=end_ms,
        is_cut=is_cut,
        is_open=is_cut or bool(len(times) and times[0] <= start),
    )


def _intervals(begins_ms: NDArray[np.float64], ranks: Codes, end_ms: float) -> TimelineIntervals:
    """Return the segments of the timeline to draw, at most INTERVALS_MAX.

    Where there are too many, changes that lie close together become one interval of their rarest state. So a door that
    was open for seconds shows in a year.
    """
    counts, held, rests = np.ones(len(ranks), np.int64), np.ones(len(ranks)), ranks
    if len(ranks) > INTERVALS_MAX:
        slot_count = INTERVALS_MAX // 2
        shares = (begins_ms - begins_ms[0]) / max(end_ms - float(begins_ms[0]), 1.0)
        slots = np.minimum((shares * slot_count).astype(np.int64), slot_count - 1)
        # The last change of a slot stays as it is, because its state may hold for long.
        lasts = np.flatnonzero(np.diff(slots, append=slot_count))
        firsts = np.union1d(lasts, np.append(0, lasts[:-1] + 1))
        counts = np.diff(firsts, append=len(ranks))
        rarest, rests = np.maximum.reduceat(ranks, firsts), np.minimum.reduceat(ranks, firsts)
        # Floats of milliseconds may be equal for times that are not.
        lengths_ms = np.diff(begins_ms, append=end_ms).clip(min=1e-6)
        held = np.add.reduceat(lengths_ms * (ranks == rarest.repeat(counts)), firsts) / np.add.reduceat(
            lengths_ms, firsts
        )
        begins_ms, ranks = begins_ms[firsts], rarest
    return TimelineIntervals(
        begins_ms.tolist(), ranks.tolist(), counts.tolist(), held.tolist(), rests.tolist()
    )
