"""Answers the requests of the first page: a tile for each device with its main values, and all series of one device.

Invariant: an answer has a bounded number of series, whatever is stored. The event loop can run other work after each
tile. The answer comes from this node's own state, so it needs no majority.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from itertools import islice
from typing import Final

from msgspec import UNSET, Struct, UnsetType
from starlette.requests import Request

from appliance.devices.description import Description, Kind
from appliance.devices.descriptions import Descriptions
from appliance.errors import InvalidArgument, NotApplied
from appliance.limits import DISPLAY_NAME_BYTES_MAX, NAME_BYTES_MAX, UNIT_BYTES_MAX
from appliance.names.roll_ups import rolled_from
from appliance.node.standby import AnyNode
from appliance.node.yielding import maybe_yield, yielding
from appliance.state import StateMachine
from appliance.times.nanoseconds import MILLISECOND_NS, TIME_MIN, WEEK_NS
from appliance.tsdb.series.row import Series
from appliance.util.probe_errors import PROBES
from appliance.web.views.alarms import AlarmIndex, FiringAlarms, firing_alarms
from appliance.web.views.catalog import Catalogs, Section, SeriesCatalog, Tiles, section_of
from appliance.web.views.curves import AHEAD_NS, Curves
from appliance.web.views.device_changes import (
    DeviceChangeRow,
    JoinOffer,
    changes_by_device,
    join_offers,
    replacements_by_device,
)
from appliance.web.views.names import Indexes, Name
from appliance.web.views.parameters import series_names, whole
from appliance.web.views.values import DescribedSeries, SeriesRow, described, version_of
from raftberry.internal.v1.device_changes_pb2 import DeviceChangeRecord

TILES_MAX: Final = 100
"""With PAGE_ROWS, the size of one page. It bounds the work of a request, and what a phone must draw."""
PAGE_ROWS: Final = 180
"""The number of rows after which a page takes no further tile."""

ROWS_MAX: Final = 5
"""The most main values on a tile. The device's own list has the others."""

EXAMINED_MAX: Final = 20
"""The most series of a tile that are examined for its rows and for its last sign of life."""

PINNED_MAX: Final = 60
"""The most pinned series that Home shows. The others are only counted."""
DEVICE_ROWS_MAX: Final = 200
"""The most series in a device's own list. The others are only counted."""
LOW_BATTERY_PERCENT: Final = 20
OFFERED_NS: Final = WEEK_NS
"""How long a tile offers to join a new value to its history. The device's own list goes on offering it."""


class HomeRow(SeriesRow, kw_only=True):
    """A series with its newest reading outside the future."""

    future_ms: float | UnsetType | None = UNSET
    """The time of the newest reading, if the series has only readings in the future."""

    first_ms: float | None = None
    """The time of a meter's first reading."""

    is_constant: bool = False
    is_low: bool = False
    """Whether it is a battery that is low."""

    is_probe_lost: bool = False
    """Whether it is a temperature that a probe's driver sends if the cable is loose."""


class DeviceTile(Struct):
    device: str
    name: str
    room: str
    heard_ms: float | None
    """The time at which the device was last seen."""
    offline_ms: float | None
    """The time at which the device was reported offline, unless it has sent readings since."""

    more_count: int
    series: list[HomeRow]
    """Up to ROWS_MAX main values, and the battery if it is low."""

    changes: list[DeviceChangeRow] = []
    """The hints, and the changes that are unfinished."""

    offers: list[JoinOffer] = []
    """Those of the last OFFERED_NS."""


class HomeAnswer(Struct):
    now_ms: float
    group_count: int
    series_count: int
    hidden_count: int
    """The number of hidden series. In a search, only those of the devices that it finds."""

    folded_count: int
    """The number of tiles that are folded away. 0 in a search, which finds these too."""

    is_behind: bool
    """Whether the order of the tiles is still being computed."""

    groups: list[DeviceTile]
    """The tiles of this page, by room."""

    next_offset: int | None
    pinned: list[HomeRow]
    """The cluster's pins, then the series that the request names."""

    more_pinned_count: int
    alarms: FiringAlarms
    views: list[str]
    """The names of the saved views that stand on Home."""


class TextLimits(Struct):
    """The most bytes of each text that the owner may set."""

    name: int = DISPLAY_NAME_BYTES_MAX
    """The limit of a display name, a room and a word."""

    unit: int = UNIT_BYTES_MAX


class DeviceFields(Struct):
    name: str
    room: str
    hidden: bool


class DeviceAnswer(Struct):
    now_ms: float
    series_count: int
    heard_ms: float | None
    series: list[HomeRow]
    automatic: DeviceFields
    """The device without the owner's changes."""

    changes: list[DeviceChangeRow]
    offers: list[JoinOffer]
    rooms: list[str]
    bytes_max: TextLimits


class DescriptionAnswer(Struct):
    series: DescribedSeries
    automatic: DescribedSeries
    """The description without the owner's changes."""

    is_text: bool
    rooms: list[str]
    bytes_max: TextLimits


async def get_home(request: Request) -> HomeAnswer:
    """Answer GET /api/v1/home?q=TEXT&offset=N&limit=N&hidden=0 with a page of device tiles, the pins and alarms.

    Each &s=SENSOR%0AMETRIC is a series that the browser has pinned. With hidden=1 the tiles hold the hidden series.
    With folded=1 they are those of the devices that were seen once or long ago.
    """
    catalogs: Catalogs = request.app.state.catalogs
    offset = whole(request, "offset", default=0, high=10_000_000)
    limit = whole(request, "limit", default=TILES_MAX, high=TILES_MAX)
    is_hidden = whole(request, "hidden", default=0, high=1) == 1
    is_folded = whole(request, "folded", default=0, high=1) == 1
    own_pins = series_names(request)
    text = request.query_params.get("q", "")[:NAME_BYTES_MAX]
    if text:
        catalog = await catalogs.complete()
        is_behind, folded_count = catalogs.is_behind(catalog), 0
        is_found = await catalog.containing(text)
        hidden = await catalog.hidden.where(is_found)
        tiles = hidden if is_hidden else await catalog.shown.where(is_found)
    else:
        lists, is_behind = await request.app.state.folding.lists()
        catalog, folded_count = lists.catalog, len(lists.folded)
        hidden = catalog.hidden
        tiles = hidden if is_hidden else lists.folded if is_folded else lists.listed
    page = await _Page.of(request, catalog)
    pinned = dict.fromkeys([*catalog.names.at(catalog.pinned[:PINNED_MAX]), *own_pins])
    groups, next_offset = await page.tiles(tiles, offset, limit)
    views = request.app.state.node.state.descriptions.views.by_name
    return HomeAnswer(
        now_ms=page.now_ns / MILLISECOND_NS,
        group_count=len(tiles),
        series_count=len(tiles.indexes),
        hidden_count=len(hidden.indexes),
        folded_count=folded_count,
        is_behind=is_behind,
        groups=groups,
        next_offset=next_offset,
        pinned=await page.rows(pinned),
        more_pinned_count=max(len(catalog.pinned) - PINNED_MAX, 0),
        alarms=await firing_alarms(request),
        views=sorted((name for name, view in views.items() if view.on_home), key=str.casefold),
    )


async def get_device(request: Request) -> DeviceAnswer:
    """Answer GET /api/v1/device?id=DEVICE with the device's series, their newest values, and its changes."""
    device = request.query_params.get("id", "")
    catalog, indexes = await request.app.state.folding.device(device)
    page = await _Page.of(request, catalog)
    return DeviceAnswer(
        now_ms=page.now_ns / MILLISECOND_NS,
        series_count=len(indexes),
        heard_ms=page.last_seen_ms(indexes),
        series=await page.rows(catalog.names.at(indexes[:DEVICE_ROWS_MAX]), page.last_seen_ms(indexes)),
        automatic=page.automatic(device, indexes),
        changes=changes_by_device(page.state, with_done=True).get(device, []),
        offers=page.offers(replacements_by_device(page.state).get(device, []), indexes, TIME_MIN),
        rooms=catalog.rooms,
        bytes_max=TextLimits(),
    )


async def get_description(request: Request) -> DescriptionAnswer:
    """Answer GET /api/v1/description?s=SENSOR%0AMETRIC with a series' description, for the owner's form.

    It comes with and without the owner's changes. A roll-up stands for its source.
    """
    names = series_names(request)
    if len(names) != 1:
        raise InvalidArgument("s", "names one series, as SENSOR%0AMETRIC")
    name = names[0][0], rolled_from(names[0][1])[0]
    catalog = await request.app.state.catalogs.at_once()
    state: StateMachine = request.app.state.node.state
    descriptions = Descriptions(state)
    return DescriptionAnswer(
        series=DescribedSeries(**described(descriptions.describe(*name))),
        automatic=DescribedSeries(**described(descriptions.describe(*name, without_owner=True))),
        is_text=state.find_series(*name) is None and state.find_series(*name, is_text=True) is not None,
        rooms=catalog.rooms,
        bytes_max=TextLimits(),
    )


class _Page(Struct, frozen=True):
    """Builds the tiles and rows of one response."""

    node: AnyNode
    state: StateMachine
    catalog: SeriesCatalog
    alarms: AlarmIndex
    curves: Curves
    now_ns: int

    @classmethod
    async def of(cls, request: Request, catalog: SeriesCatalog) -> _Page:
        parts = request.app.state
        await parts.alarms.refresh()
        return cls(
            parts.node,
            parts.node.state,
            catalog,
            parts.alarms,
            parts.curves,
            parts.node.cluster_clock.wall_ns(),
        )

    async def tiles(self, tiles: Tiles, offset: int, limit: int) -> tuple[list[DeviceTile], int | None]:
        """Return the tiles of a page, and the offset of the next page if there is one."""
        found = []
        row_count = 0
        number = offset
        changes = changes_by_device(self.state, with_done=False)
        replacements = replacements_by_device(self.state)
        while number < min(offset + limit, len(tiles)) and row_count < PAGE_ROWS:
            if tile := self._tile(tiles.tile(number)):
                await self._complete(tile.series, tile.heard_ms)
                if all(row.silence == "offline" for row in tile.series):
                    tile.offline_ms = tile.series[0].silence_since_ms
                tile.changes = changes.get(tile.device, [])
                if own := replacements.get(tile.device):
                    tile.offers = self.offers(own, tiles.tile(number), self.now_ns - OFFERED_NS)
                found.append(tile)
                row_count += len(tile.series)
            number += 1
            await maybe_yield()
        return found, number if number < len(tiles) else None

    def offers(
        self, replacements: list[DeviceChangeRecord], indexes: Indexes, since_ns: int
    ) -> list[JoinOffer]:
        names = list(self.catalog.names.at(indexes[:DEVICE_ROWS_MAX])) if replacements else []
        return join_offers(self.state, replacements, names, since_ns)

    async def rows(self, names: Iterable[Name], heard_ms: float | None = None) -> list[HomeRow]:
        rows = [row async for name in yielding(names) if (row := self._row(name))]
        await self._complete(rows, heard_ms)
        return rows

    async def _complete(self, rows: list[HomeRow], heard_ms: float | None) -> None:
        """Give the rows what may need the store: corrected readings, those that have come due, and their silence.

        If the store cannot be read, they keep the value on which alarms are evaluated.
        """
        async for row in yielding(rows):
            name = row.sensor, row.metric
            with suppress(NotApplied):
                await row.correct(self.node, self.now_ns + AHEAD_NS)
                await row.take_due(self.node)
            await row.mark_silence(self.node, heard_ms)
            if row.time_ms is not UNSET:
                row.future_ms = UNSET
            elif (row.future_ms or 0) <= self.now_ns / MILLISECOND_NS:
                row.future_ms = None
            if row.first_ms is not None and (series := self.state.find_series(*name)):
                row.first_ms = self.state.corrections.view_of(series).first_time / MILLISECOND_NS

    def last_seen_ms(self, indexes: Indexes) -> float | None:
        """Return the time of the newest reading among a device's first EXAMINED_MAX series, ignoring future ones.

        Return None if they have no such reading.
        """
        find = self.state.find_series
        end_ns = self.now_ns + AHEAD_NS
        times = [
            seen_ns
            for name in self.catalog.names.at(indexes[:EXAMINED_MAX])
            if (series := find(*name) or find(*name, is_text=True))
            and (seen_ns := self._last_seen_ns(series)) is not None
        ]
        return max((time_ns / MILLISECOND_NS for time_ns in times if time_ns <= end_ns), default=None)

    def _last_seen_ns(self, series: Series) -> int | None:
        """Return the time of a series' last reading that is neither hidden nor written ahead, or None."""
        present = self.state.present_reading(series)
        return present.time if present else None

    def automatic(self, device: str, indexes: Indexes) -> DeviceFields:
        """Return a device's name, room and hidden flag without the owner's changes.

        A device that the owner has made is named by its id.
        """
        for name in self.catalog.names.at(indexes[:EXAMINED_MAX]):
            found = Descriptions(self.state).describe(*name, without_owner=True)
            if found.device == device:
                return DeviceFields(found.device_name, found.room, found.device_hidden)
        return DeviceFields(device, room="", hidden=False)

    def _tile(self, indexes: Indexes) -> DeviceTile | None:
        rows = self._main_rows(indexes)
        if not rows:
            return None
        heard_ms = self.last_seen_ms(indexes)
        return DeviceTile(
            device=rows[0].device,
            name=rows[0].device_name,
            room=rows[0].room,
            heard_ms=heard_ms,
            offline_ms=None,
            more_count=len(indexes) - len(rows),
            series=rows,
        )

    def _main_rows(self, indexes: Indexes) -> list[HomeRow]:
        """Return the rows of a tile: up to ROWS_MAX main values, one of each quantity first, and a low battery.

        A device without main values gets its first other series.
        """
        catalog = self.catalog
        rows: list[HomeRow] = []
        for name in catalog.names.at(
            catalog.varied(catalog.in_section(indexes, Section.MAIN))[:EXAMINED_MAX]
        ):
            if (row := self._row(name)) and not row.is_constant:
                rows.append(row)
                if len(rows) == ROWS_MAX:
                    break
        if not rows:
            others = filter(None, map(self._row, catalog.names.at(indexes[:EXAMINED_MAX])))
            return list(islice(others, ROWS_MAX))
        batteries = catalog.batteries(catalog.in_section(indexes, Section.FOLDED))
        low = [row for name in catalog.names.at(batteries[:2]) if (row := self._row(name)) and row.is_low]
        return rows + low[:1]

    def _row(self, name: Name) -> HomeRow | None:
        """Return a series with its newest reading outside the future. None if it was deleted or has no reading."""
        series = self.state.find_series(*name)
        texts = self.state.find_series(*name, is_text=True)
        if texts is None and (series is None or series.value_type is None):
            return None
        description = Descriptions(self.state).describe(*name)
        version = version_of(self.state, description)
        row = HomeRow(**described(description), **self.alarms.of_series(name), version=version)
        if present := self.state.present_reading(series):
            row.take_number(present.time, present.value)
        # A text of the future does not hide the numbers of the present.
        if texts and not (present and texts.last_time > self.now_ns + AHEAD_NS):
            row.take_newer_text(texts)
        if row.time_ms is UNSET:
            row.future_ms = (
                series.last_time / MILLISECOND_NS if series and series.value_type is not None else None
            )
        if series and description.kind is Kind.METER and row.value is not UNSET:
            row.first_ms = series.first_time / MILLISECOND_NS
        row.diagnostic = section_of(description) is Section.FOLDED
        row.is_constant = self.curves.is_constant(description, version, row.value)
        row.is_low = self._is_low_battery(description, row.value)
        probe = PROBES.get(description.unit)
        row.is_probe_lost = (
            probe is not None and isinstance(row.value, int | float) and probe.is_lost(row.value)
        )
        return row

    def _is_low_battery(self, description: Description, value: object) -> bool:
        if description.device_class != "battery" or not isinstance(value, int | float):
            return False
        if not description.all_words:
            return description.unit == "%" and value <= LOW_BATTERY_PERCENT
        # Some sensors of rtl_433 send a level between their 0 and 1.
        low = Descriptions(self.state).number_of(description.sensor, description.metric, "low", usual=1)
        return abs(value - low) <= LOW_BATTERY_PERCENT / 100
