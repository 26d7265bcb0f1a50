"""Orders all series by room and device, for Home, and finds them by their display names.

Invariant: as in names.py, no object is kept per series, and no step handles more than a block of them.
Describing 100,000 series takes seconds. So a large catalog is made in the background, in at most a twentieth of the
node's time, and pages get the previous one meanwhile.
"""

from __future__ import annotations

import asyncio
import re
import time
import zlib
from array import array
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from enum import IntEnum
from functools import lru_cache
from itertools import islice
from typing import Final

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from appliance.api.sorting import BLOCK_SIZE
from appliance.devices.description import Description, Kind
from appliance.devices.descriptions import Descriptions
from appliance.devices.quantities import counted_unit
from appliance.names.roll_ups import rolled_from
from appliance.names.suffixes import has_suffix
from appliance.node.standby import AnyNode
from appliance.node.yielding import maybe_yield, yielding
from appliance.state import StateMachine
from appliance.times.time_slice import ITEMS_PER_STEP
from appliance.tsdb.encoding.series_keys import is_roll_up_key, names_of
from appliance.util.batched import batched
from appliance.web.views.names import Indexes, Name, Names, SortedNames, name_key
from appliance.web.views.packed_lines import PackedLines, lines_in_order, natural_key

SMALL_COUNT: Final = 8 * BLOCK_SIZE
"""The most series for which a request waits until they are described. That takes a fraction of a second."""


REST_PER_WORK: Final = 20.0
"""The pause between two rebuilds, as a multiple of the time that one takes. It bounds their share of the CPU."""
ROOMS_MAX: Final = 100
"""The most rooms that the owner's forms offer."""

VARIED_MAX: Final = 500
"""The most series of a tile that `varied` orders. It bounds the work for a device with thousands."""

_SEPARATORS: Final = re.compile("[\t\n]")
_FED_IN: Final = re.compile(r"export|return|feed.?in|(?<![a-z])sold(?![a-z])", re.IGNORECASE)


class Section(IntEnum):
    """The part of its device's tile in which a series is shown."""

    MAIN = 0
    FOLDED = 1
    HIDDEN = 2
    ROLL_UP = 3


# A sort key holds, from the highest bits: section (2 bits), rank (7), kind (2), a hash of the class or unit (16),
# status (1), connection (1), battery (1), pinned (1).
_SECTION_SHIFT: Final = 29
_RANK_SHIFT: Final = 22
_KIND_SHIFT: Final = 20
_QUANTITY_SHIFT: Final = 4
_STATUS: Final = 8
_BATTERY: Final = 2
_PINNED: Final = 1
_KINDS: Final = {Kind.MEASUREMENT: 0, Kind.METER: 1, Kind.STATE: 2}


class Tiles(Struct, frozen=True):
    """The series of each tile of Home. A *tile* shows one device.

    `indexes` point into the catalog's names, tile after tile. `begins` holds where each tile begins in them, and the
    end.
    """

    indexes: Indexes
    begins: Indexes

    def __len__(self) -> int:
        return len(self.begins) - 1

    def tile(self, number: int) -> Indexes:
        return self.indexes[self.begins[number] : self.begins[number + 1]]

    async def with_any(self, is_wanted: NDArray[np.bool_]) -> Tiles:
        """Return only the tiles that have a wanted series, each with all its series.

        `is_wanted` is a mask of all names.
        """
        is_kept = np.zeros(len(is_wanted), np.bool_)
        if len(self):
            has_any = np.logical_or.reduceat(is_wanted[self.indexes], self.begins[:-1])
            is_kept[self.indexes] = np.repeat(has_any, np.diff(self.begins))
        await maybe_yield()
        return await self.where(is_kept)

    async def where(self, is_wanted: NDArray[np.bool_]) -> Tiles:
        """Return the tiles with only their wanted series, and without empty tiles.

        `is_wanted` is a mask of all names.
        """
        is_found = is_wanted[self.indexes]
        indexes = self.indexes[is_found]
        await maybe_yield()
        found_before = np.zeros(len(is_found) + 1, np.uint32)
        np.cumsum(is_found, out=found_before[1:])
        await maybe_yield()
        begins = found_before[self.begins]
        return Tiles(indexes, begins[np.append(begins[:-1] != begins[1:], True)])


class SeriesCatalog(Struct, frozen=True):
    """A label and a sort key for each of the names, in their order, and the tiles that follow from these.

    A label holds room, device name, device and display name, separated by tabs.
    `shown` and `hidden` have no roll-ups, and `shown` has no tile of a status alone.
    `rooms` names the first ROOMS_MAX rooms.
    """

    names: SortedNames
    labels: PackedLines
    sort_keys: NDArray[np.uint32]
    shown: Tiles
    hidden: Tiles
    pinned: Indexes
    rooms: Sequence[str]

    def in_section(self, indexes: Indexes, section: Section) -> Indexes:
        # This runs for each tile, and numpy takes several times as long to compare with an enum.
        return indexes.compress(self.sort_keys[indexes] >> _SECTION_SHIFT == int(section))

    def varied(self, indexes: Indexes) -> Indexes:
        """Reorder series so that the first of each quantity comes first, then the second of each, and so on.

        Series have the same quantity if they agree in rank, kind, and class or unit, as the phases of a meter do. Only
        the first VARIED_MAX are returned.
        """
        counts: Counter[int] = Counter()
        occurrences = []
        for quantity in (self.sort_keys[indexes[:VARIED_MAX]] >> _QUANTITY_SHIFT).tolist():
            occurrences.append(counts[quantity])
            counts[quantity] += 1
        return indexes[np.argsort(occurrences, kind="stable")]

    def batteries(self, indexes: Indexes) -> Indexes:
        return indexes.compress(self.sort_keys[indexes] & _BATTERY != 0)

    async def containing(self, text: str) -> NDArray[np.bool_]:
        """Return a mask of the names: True where each word of `text` is in the stored names or the label."""
        return await self.names.containing(text, self.labels)

    async def of_device(self, device: str) -> Indexes:
        """Return the indexes of a device's series: main values first, hidden ones last, without roll-ups."""
        found = array("I")
        async for number, text in yielding(enumerate(self.labels.texts())):
            if f"\t{device}\t" in text:
                lines = enumerate(text.split("\n"), number * BLOCK_SIZE)
                found.extend([index for index, line in lines if line.split("\t")[2] == device])
        indexes = np.array(found, np.uint32)
        indexes = indexes.compress(self.sort_keys[indexes] >> _SECTION_SHIFT != Section.ROLL_UP)
        return indexes[np.argsort(self.sort_keys[indexes] >> _KIND_SHIFT, kind="stable")]


class Catalogs:
    """Caches the catalog of this node's series, and rebuilds it when names or descriptions change."""

    def __init__(self, node: AnyNode, names: Names) -> None:
        self._node = node
        self._names = names
        self._cached: SeriesCatalog | None = None
        self._first: SeriesCatalog | None = None
        self._version: Hashable = None
        self._edited_version: Hashable = None
        self._made_s = 0.0
        self._took_s = 0.0
        self._renewal: asyncio.Task[None] | None = None
        self._extending = asyncio.Lock()

    def is_behind(self, catalog: SeriesCatalog) -> bool:
        """Return whether `catalog` is not the current complete one, or lacks a change that the owner has made."""
        return (
            catalog is not self._cached
            or Descriptions(self._node.state).edited_version != self._edited_version
        )

    async def complete(self) -> SeriesCatalog:
        """Return a catalog of all series."""
        return await self.of((await self._names.by_name()).names)

    async def at_once(self) -> SeriesCatalog:
        """Return a catalog without a long wait. With many series and no catalog yet, it holds only some of them."""
        state = self._node.state
        if self._cached is None and state.series_count + state.text_series_count > SMALL_COUNT:
            first = self._first = self._first or await _catalog(await _first_names(state), state)
            self._renew()
            return first
        return await self.complete()

    async def of(self, names: SortedNames) -> SeriesCatalog:
        """Return a catalog of these names. If they are many, their descriptions may be some seconds old."""
        is_small = names.count <= SMALL_COUNT
        if is_small and self._renewal is not None:
            # It may have begun before the change that the caller has just made.
            await asyncio.wait([self._renewal])
        if self._is_due(names, is_small=is_small):
            renewal = self._renew(names)
            if is_small or self._cached is None:
                await asyncio.shield(renewal)
        async with self._extending:
            cached = self._cached
            assert cached is not None
            if cached.names is names:
                return cached
            extended = await _catalog(names, self._node.state, cached)
            if self._cached is cached:
                self._cached = extended
            return extended

    def _is_due(self, names: SortedNames, *, is_small: bool) -> bool:
        if self._cached is None:
            return True
        descriptions = Descriptions(self._node.state)
        age_s = time.monotonic() - self._made_s
        is_changed = descriptions.version != self._version
        if is_small:
            return is_changed or names is not self._cached.names
        if descriptions.edited_version != self._edited_version:
            # The owner waits to see the change, so this may take half of the time.
            return age_s >= self._took_s
        return is_changed and age_s >= REST_PER_WORK * self._took_s

    def _renew(self, names: SortedNames | None = None) -> asyncio.Task[None]:
        if self._renewal is None or self._renewal.done():
            self._renewal = asyncio.create_task(self._make(names), name="catalog of series")
        return self._renewal

    async def _make(self, names: SortedNames | None) -> None:
        names = names or (await self._names.by_name()).names
        descriptions = Descriptions(self._node.state)
        versions = descriptions.version, descriptions.edited_version
        begun_s = time.monotonic()
        self._cached = await _catalog(names, self._node.state)
        self._first = None
        self._version, self._edited_version = versions
        self._made_s = time.monotonic()
        self._took_s = self._made_s - begun_s


async def _first_names(state: StateMachine) -> SortedNames:
    """Return up to SMALL_COUNT names for the first, partial catalog.

    It leaves out large families, such as passing phones, unless there is nothing else.
    """
    sizes = state.series_limit.family_sizes
    found: dict[Name, None] = {}
    async for part in yielding(batched(state.series_keys(include_text=True), ITEMS_PER_STEP)):
        for key in part:
            if not is_roll_up_key(key) and sizes[state.series_limit.family_key(key)] <= SMALL_COUNT:
                found[names_of(key)] = None
        if len(found) >= SMALL_COUNT:
            break
    return await SortedNames.of(islice(found or state.series_names(include_text=True), SMALL_COUNT))


def section_of(description: Description) -> Section:
    if description.hidden:
        return Section.HIDDEN
    # Home Assistant sends attributes such as `friendly_name_str` with every state.
    is_attribute = description.kind is Kind.STATE and description.metric.endswith("_str")
    return Section.FOLDED if description.diagnostic or is_attribute else Section.MAIN


def _is_status(description: Description, state: StateMachine) -> bool:
    """Return whether a series only reports that its device is online. A `status` that also has text does not count."""
    if description.device_class == "connectivity":
        return description.diagnostic
    is_plain = description.kind is Kind.MEASUREMENT and not (description.unit or description.device_class)
    is_named_so = description.metric.lower() == "status" and description.name == "Status"
    return (
        is_plain
        and is_named_so
        and not state.find_series(description.sensor, description.metric, is_text=True)
    )


def _sort_key(description: Description, state: StateMachine) -> int:
    quantity = zlib.crc32((description.device_class or description.unit).encode()) & 0xFFFF
    # What a house feeds into the grid comes after what it uses, also where no table ranks the two.
    is_fed_in = bool(_FED_IN.search(description.name)) and counted_unit(description) is not None
    return (
        section_of(description) << _SECTION_SHIFT
        | (description.rank + is_fed_in) << _RANK_SHIFT
        | _KINDS[description.kind] << _KIND_SHIFT
        | quantity << _QUANTITY_SHIFT
        | _STATUS * _is_status(description, state)
        | _BATTERY * (description.device_class == "battery")
        | _PINNED * description.pinned
    )


def _label(description: Description) -> str:
    fields = description.room, description.device_name, description.device, description.name
    label = "\t".join(fields)
    if label.count("\t") == len(fields) - 1 and "\n" not in label:
        return label
    return "\t".join(_SEPARATORS.sub(" ", field) for field in fields)


def _entries(
    names: SortedNames, state: StateMachine, earlier: SeriesCatalog | None
) -> Iterator[tuple[str, int] | None]:
    """Yield (label, sort key) for each name. Those that the `earlier` catalog has are reused.

    None is yielded for each name that only `earlier` has, so that the consumer can yield to the event loop in time.
    """
    descriptions = Descriptions(state)
    known: Iterator[tuple[Name, str, int]] = (
        zip(earlier.names, earlier.labels, earlier.sort_keys.data, strict=True) if earlier else iter(())
    )
    head = next(known, None)
    source: Name | None = None
    label, sort_key = "", 0
    for name in names:
        while head is not None and head[0] != name and name_key(head[0]) < name_key(name):
            head = next(known, None)
            yield None
        if head is not None and head[0] == name:
            yield head[1:]
            head = next(known, None)
            continue
        metric = rolled_from(name[1])[0] if has_suffix(name[1]) else name[1]
        # Roll-ups follow their source and share its description.
        if source != (name[0], metric):
            source = name[0], metric
            description = descriptions.describe(*source)
            label, sort_key = _label(description), _sort_key(description, state)
        yield label, sort_key if metric == name[1] else Section.ROLL_UP << _SECTION_SHIFT


async def _catalog(
    names: SortedNames, state: StateMachine, earlier: SeriesCatalog | None = None
) -> SeriesCatalog:
    labels = PackedLines()
    lines: list[str] = []
    packed_keys = array("I")
    async for part in yielding(batched(_entries(names, state, earlier), ITEMS_PER_STEP)):
        for label, sort_key in filter(None, part):
            lines.append(label)
            packed_keys.append(sort_key)
            if len(lines) == BLOCK_SIZE or len(packed_keys) == names.count:
                labels.extend(lines)
                lines.clear()
    sort_keys = np.array(packed_keys, np.uint32)
    tiles, rooms = await _tiles(labels, packed_keys)
    is_hidden = sort_keys >> _SECTION_SHIFT == Section.HIDDEN
    pinned = tiles.indexes[sort_keys[tiles.indexes] & _PINNED != 0]
    shown = await (await tiles.where(~is_hidden)).with_any(sort_keys & _STATUS == 0)
    return SeriesCatalog(names, labels, sort_keys, shown, await tiles.where(is_hidden), pinned, rooms)


async def _tiles(labels: PackedLines, sort_keys: array[int]) -> tuple[Tiles, list[str]]:
    """Group the series into tiles, sorted by room and device name. Return the tiles and the names of the rooms.

    Devices without a room come last.
    """

    # The series of a device mostly follow each other.
    key_of = lru_cache(maxsize=2)(lambda text: natural_key(text.casefold()))

    def keys() -> Iterator[str | None]:
        for index, (label, sort_key) in enumerate(zip(labels, sort_keys, strict=True)):
            if sort_key >> _SECTION_SHIFT == Section.ROLL_UP:
                yield None
                continue
            room, name, device, _ = label.split("\t")
            order = f"{sort_key >> _KIND_SHIFT:03x}{index:06x}"
            yield f"{not room:d}{key_of(room)}\t{room}\t{key_of(name)}\t{device}\t{order}"

    indexes = array("I")
    begins = array("I")
    rooms: dict[str, None] = {}
    last_device = None
    async for part in lines_in_order(keys()):
        for key in part:
            _, room, _, device, order = key.split("\t")
            if device != last_device:
                last_device = device
                begins.append(len(indexes))
                if room and len(rooms) < ROOMS_MAX:
                    rooms[room] = None
            indexes.append(int(order[3:], 16))
    begins.append(len(indexes))
    return Tiles(np.array(indexes, np.uint32), np.array(begins, np.uint32)), list(rooms)
