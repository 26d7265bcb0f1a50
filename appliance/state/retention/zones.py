"""The time zones of roll-ups and of quiet hours, as replicated tables of offsets from UTC.

Invariant: `apply` reads these tables and never a machine's tzdata, so nodes with different tzdata agree on every
window. Only the future of a zone changes (replication/retention/zone_rules.py), so a written window never moves.
A zone stays after its policies, as their roll-ups do. Loop thread only.

    table policies: key byte 0, name; value: format 1, then an encoded Zone, deterministic
"""

from __future__ import annotations

from itertools import pairwise

from appliance.errors import InvalidArgument
from appliance.names.roll_ups import CalendarWidth, Width, usual_ns
from appliance.state.retention.roll_up_windows import FixedWindows, RollUpWindows, ZonedWindows
from appliance.times.calendar_windows import CalendarWindows, ZoneOffsets
from appliance.times.nanoseconds import DAY_NS, SECOND_NS, TIME_MAX
from raftberry.internal.v1 import command_pb2


class ZoneTable:
    """The zones of the cluster. `offsets` holds them by name; other modules only read it."""

    def __init__(self) -> None:
        self.offsets: dict[str, ZoneOffsets] = {}
        self._windows: dict[CalendarWidth, ZonedWindows] = {}

    def put(self, zone: ZoneOffsets) -> None:
        self.offsets[zone.key] = zone
        self._windows.clear()

    def knows(self, width: Width) -> bool:
        """Return whether a roll-up width is fixed, or uses a time zone that this table holds."""
        return isinstance(width, int) or width.zone in self.offsets

    def windows_of(self, width: Width) -> RollUpWindows:
        """Return the window boundaries for a roll-up width. Its time zone, if any, must be in this table."""
        if isinstance(width, int):
            return FixedWindows(width)
        if width not in self._windows:
            self._windows[width] = ZonedWindows(CalendarWindows(width.step, self.offsets[width.zone]))
        return self._windows[width]

    def latest_end_of(self, width: Width, begin: int) -> int:
        """Return the end of a window. In an unknown zone, allow for a day of 25 hours and a month of 31 days."""
        end = (
            self.windows_of(width).end_of(begin) if self.knows(width) else begin + usual_ns(width) * 25 // 24
        )
        return min(end, TIME_MAX)


def set_zone(zone: ZoneOffsets, *, replaces: bool = False) -> command_pb2.Operation:
    return command_pb2.Operation(set_zone=command_pb2.SetZone(zone=zone_message(zone), replaces=replaces))


def zone_message(zone: ZoneOffsets) -> command_pb2.Zone:
    return command_pb2.Zone(
        name=zone.key,
        since_unix_second=[since // SECOND_NS for since, _ in zone.changes],
        offset_seconds=[offset // SECOND_NS for _, offset in zone.changes],
    )


def zone_of(message: command_pb2.Zone) -> ZoneOffsets:
    """Return the zone of a message. Raises InvalidArgument."""
    times = [since * SECOND_NS for since in message.since_unix_second]
    offsets = [offset * SECOND_NS for offset in message.offset_seconds]
    if not message.name or not times or len(times) != len(offsets):
        raise InvalidArgument("time_zone", "a zone has a name, and an offset for each time")
    if any(earlier >= later for earlier, later in pairwise(times)) or max(map(abs, offsets)) >= DAY_NS:
        raise InvalidArgument("time_zone", "the times of a zone ascend, and its offsets are below a day")
    return ZoneOffsets(message.name, tuple(zip(times, offsets, strict=True)))
