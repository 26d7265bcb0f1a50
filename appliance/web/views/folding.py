"""Decides which tiles Home lists, and which it folds away: those of devices that passed by or are long gone.

Invariant: a device with a room, or with any field of the owner, is never folded, and neither are all devices. One
event-loop iteration examines only a slice of the series. With many series, a request gets the previous lists at once,
and the next ones are made in the background.

A *crowd* is a large family of devices that were each seen only briefly, such as passing phones.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Hashable
from functools import lru_cache
from typing import Any, Final

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from appliance.devices.descriptions import Descriptions
from appliance.devices.regulars import BRIEF_NS, GONE_NS, is_described_by_owner
from appliance.names.families import MANY_IDS, MANY_NAMES, family_of, has_ids
from appliance.node.standby import AnyNode
from appliance.node.yielding import maybe_yield, yielding
from appliance.state import StateMachine
from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from appliance.times.time_slice import ITEMS_PER_STEP
from appliance.util.batched import batched
from appliance.web.views.catalog import Catalogs, SeriesCatalog, Tiles
from appliance.web.views.curves import AHEAD_NS
from appliance.web.views.names import Indexes

LONG_AGO_NS: Final = 30 * DAY_NS
"""The silence after which any device without a room or an owner's field is folded. It outlasts a holiday."""
PASSED_NS: Final = 900 * SECOND_NS
"""The silence after which a device of a crowd has passed."""

FEW_IDS: Final = 4
"""The number of brief devices above which a family may be part of a crowd, as the tyres of one maker are."""

AWAITED_SERIES_MAX: Final = 10_000
"""The most series for which a request waits for current lists."""

REST_PER_WORK: Final = 3
"""The pause between two renewals, as a multiple of the time that one takes."""

STALE_S: Final = 60.0
"""The age from which lists are reported as behind, so that the page soon asks again."""

EXTENTS_PER_STEP: Final = 8_192
"""The names whose times and counts are looked up in one step, of about half a millisecond."""

_NO_REF: Final = -1

_FACTS: Final = np.dtype(
    [
        ("first_ns", np.float64),
        ("last_ns", np.float64),
        ("reading_count", np.int64),
        ("is_kept", np.bool_),
        ("family", np.int64),
    ]
)
"""The facts of a name. `family` is a hash, which is odd for a family with ids."""

_TRAITS: Final = np.dtype([("refs", np.int64, 2), ("is_kept", np.bool_), ("family", np.int64)])
"""The traits of a name that no reading changes: the refs of its numbers and of its text, and two of its facts."""


class _Traits(Struct, frozen=True):
    """A row of _TRAITS for each name of a catalog. They are valid while the state's `version` is the same."""

    catalog: SeriesCatalog
    version: Hashable
    rows: NDArray[np.void]


class TileLists(Struct, frozen=True):
    """The tiles of a catalog. `is_behind` and `edited_version` are as of the time at which they were sorted."""

    catalog: SeriesCatalog
    listed: Tiles
    folded: Tiles
    is_behind: bool
    edited_version: Hashable


class Folding:
    def __init__(self, node: AnyNode, catalogs: Catalogs) -> None:
        self._node = node
        self._catalogs = catalogs
        self._cached: TileLists | None = None
        self._traits: _Traits | None = None
        self._made_s = 0.0
        self._took_s = 0.0
        self._renewal: asyncio.Task[TileLists] | None = None

    async def lists(self) -> tuple[TileLists, bool]:
        """Return the listed and folded tiles of Home, and whether they are outdated and newer ones follow soon."""
        state = self._node.state
        if state.series_count + state.text_series_count <= AWAITED_SERIES_MAX:
            made = await self._make()
            return made, made.is_behind
        cached = self._cached
        if cached is None:
            cached = await asyncio.shield(self._renew())
        assert cached is not None
        age_s = time.monotonic() - self._made_s
        is_behind = (
            cached.is_behind or cached.edited_version != Descriptions(state).edited_version or age_s > STALE_S
        )
        # The owner waits for lists that are behind, so they may take half of the time.
        if age_s >= (1 if is_behind else REST_PER_WORK) * self._took_s:
            self._renew()
        return cached, is_behind

    async def device(self, device: str) -> tuple[SeriesCatalog, Indexes]:
        """Return a catalog, and the indexes of a device's series in it.

        With many series it is the cached catalog if that has the device, so that a tile opens without a wait.
        """
        state = self._node.state
        if self._cached and state.series_count + state.text_series_count > AWAITED_SERIES_MAX:
            catalog = (await self.lists())[0].catalog
            if len(indexes := await catalog.of_device(device)):
                return catalog, indexes
        catalog = await self._catalogs.complete()
        return catalog, await catalog.of_device(device)

    def _renew(self) -> asyncio.Task[TileLists]:
        if self._renewal is None or self._renewal.done():
            self._renewal = asyncio.create_task(self._make(), name="tiles of Home")
        return self._renewal

    async def _make(self) -> TileLists:
        begun_s = time.monotonic()
        catalog = await self._catalogs.at_once()
        is_behind = self._catalogs.is_behind(catalog)
        state = self._node.state
        edited_version = Descriptions(state).edited_version
        version = edited_version, state.series_version, tuple(state.settings.separated.values())
        traits = self._traits
        if traits is None or traits.catalog is not catalog or traits.version != version:
            traits = self._traits = _Traits(catalog, version, await _traits_of(catalog, state))
        listed, folded = await _fold(
            catalog.shown, await _facts_of(traits.rows, state), self._node.cluster_clock.wall_ns()
        )
        self._cached = TileLists(catalog, listed, folded, is_behind, edited_version)
        self._made_s = time.monotonic()
        self._took_s = self._made_s - begun_s
        return self._cached


async def _traits_of(catalog: SeriesCatalog, state: StateMachine) -> NDArray[np.void]:
    traits = np.empty(catalog.names.count, _TRAITS)
    prefixes = tuple(map(str.encode, state.settings.separated.values()))
    begin = 0
    async for part in yielding(batched(zip(catalog.names, catalog.labels, strict=True), ITEMS_PER_STEP)):
        rows = []
        for name, label in part:
            numbers, texts = state.find_series(*name), state.find_series(*name, is_text=True)
            refs = numbers.series_ref if numbers else _NO_REF, texts.series_ref if texts else _NO_REF
            room, _, device, _ = label.split("\t")
            is_kept = bool(room) or is_described_by_owner(state.descriptions, device, name)
            rows.append((refs, is_kept, _family_hash(name[0], prefixes)))
        traits[begin : begin + len(rows)] = rows
        begin += len(rows)
    return traits


async def _facts_of(traits: NDArray[np.void], state: StateMachine) -> NDArray[np.void]:
    """Return a row of _FACTS for each name, over its numbers and its text together."""
    facts = np.empty(len(traits), _FACTS)
    async for begin in yielding(range(0, len(traits), EXTENTS_PER_STEP)):
        some, part = (rows[begin : begin + EXTENTS_PER_STEP] for rows in (traits, facts))
        counts, first_ns, last_ns = state.extents_of(some["refs"].T.ravel()).reshape(3, 2, -1)
        part["first_ns"] = np.where(counts, first_ns, np.inf).min(axis=0)
        part["last_ns"] = np.where(counts, last_ns, -np.inf).max(axis=0)
        part["reading_count"] = counts.sum(axis=0)
        part["is_kept"], part["family"] = some["is_kept"], some["family"]
    return facts


# Names are sorted, so those of one sensor follow each other.
@lru_cache(maxsize=1)
def _family_hash(sensor: str, prefixes: tuple[bytes, ...]) -> int:
    family = family_of(sensor.encode(), b"", prefixes)
    return hash(family) & -2 | has_ids(family)


async def _fold(tiles: Tiles, facts: NDArray[np.void], now_ns: int) -> tuple[Tiles, Tiles]:
    """Split the tiles into those that Home lists, and those of devices that passed by or are long silent.

    Devices of a crowd that may still be there are listed last.
    """
    if not len(tiles):
        return tiles, tiles

    async def by_tile(field: str, reduce: np.ufunc = np.maximum) -> NDArray[Any]:
        await maybe_yield()
        return reduce.reduceat(facts[field][tiles.indexes], tiles.begins[:-1])

    async def chosen(is_chosen: NDArray[np.bool_]) -> Tiles:
        await maybe_yield()
        is_wanted = np.zeros(len(facts), np.bool_)
        is_wanted[tiles.indexes] = np.repeat(is_chosen, np.diff(tiles.begins))
        return await tiles.where(is_wanted)

    last_ns = await by_tile("last_ns")
    counts = await by_tile("reading_count")
    may_fold = (counts > 0) & ~await by_tile("is_kept")
    is_brief = may_fold & (last_ns - await by_tile("first_ns", np.minimum) < BRIEF_NS)
    # Silence counts up to the newest reading, so that neither an outage nor imported history folds the house.
    silent_ns = np.max(last_ns, where=last_ns <= now_ns + AHEAD_NS, initial=0) - last_ns
    families, family_of_tile, sizes = np.unique(
        (await by_tile("family"))[is_brief], return_inverse=True, return_counts=True
    )
    in_crowd = np.zeros(len(tiles), np.bool_)
    in_crowd[is_brief] = (sizes > np.where(families % 2, MANY_IDS, MANY_NAMES))[family_of_tile]
    # Smaller families that are a crowd only together may be the owner's, so they are not folded.
    is_several = (families % 2 == 1) & (sizes > FEW_IDS)
    is_last = in_crowd.copy()
    if sizes[is_several].sum() > MANY_IDS:
        is_last[is_brief] |= is_several[family_of_tile]
    is_folded = in_crowd & ((counts == 1) | (silent_ns > PASSED_NS))
    is_folded |= (is_brief & (silent_ns > GONE_NS)) | (may_fold & (silent_ns > LONG_AGO_NS))
    is_listed = ~is_folded & (counts > 0)
    if not is_listed.any():
        is_listed, is_folded = is_folded, is_listed
    first = await chosen(is_listed & ~is_last)
    last = await chosen(is_listed & is_last)
    begins = np.concatenate([first.begins[:-1], last.begins + len(first.indexes)])
    return Tiles(np.concatenate([first.indexes, last.indexes]), begins), await chosen(is_folded)
