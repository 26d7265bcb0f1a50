"""The time at which a value of a message is stored: the message's own, or that of its arrival.

Invariant: a value never replaces a different one, and a message that is sent again counts once if it has a time, or
if this leader received it before. Loop thread only.
"""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from appliance.intake.mqtt.inbox import Arrival
from appliance.intake.mqtt.payload_times import is_plausible
from appliance.intake.series_cache import Series

SPACING_NS: Final = 1_000
"""The least distance of two arrivals. Values of one series in one message take the nanoseconds between them."""

SET_BACK_NS: Final = 1_000_000_000
"""A clock that is behind the last arrival by more than this was set back."""

REMEMBERED_MAX: Final = 10_000
"""The number of arrival times that are kept. It is far below 65,535, after which the broker uses a message id again."""

SERIES_REMEMBERED_MAX: Final = 10_000


class ArrivalTimes:
    """The time at which each message was first received.

    A message that is sent again keeps that time, so it counts once.
    """

    def __init__(self, monotonic_ns: Callable[[], int] = time.monotonic_ns) -> None:
        self._monotonic_ns = monotonic_ns
        self._known: OrderedDict[int, tuple[int, int]] = OrderedDict()
        self._last_ns = 0

    def time_of(self, arrival: Arrival, now_ns: int) -> int:
        """Return the time of a message. Call it in the order of arrival."""
        content = hash((arrival.topic, arrival.payload))
        known = self._known.pop(arrival.mid, None)
        if known is not None and arrival.is_repeated and known[0] == content:
            time_ns = known[1]
        else:
            time_ns = now_ns - (self._monotonic_ns() - arrival.monotonic_ns)
            if self._last_ns - time_ns <= SET_BACK_NS:
                time_ns = max(time_ns, self._last_ns + SPACING_NS)
            self._last_ns = time_ns
        if arrival.qos:
            self._known[arrival.mid] = content, time_ns
            if len(self._known) > REMEMBERED_MAX:
                self._known.popitem(last=False)
        return time_ns


class Reading(NamedTuple):
    time_ns: int
    number: float


class OwnTimes:
    """Decides whether the time that a message names can be used. A gateway may repeat one time with new values.

    `newest` returns the newest reading of a series, and `number_at` its value at a time, or None if there is none.
    Both include the values that are about to be stored.
    """

    def __init__(
        self,
        newest: Callable[[Series], Reading | None],
        number_at: Callable[[Series, int], Awaitable[float | None]],
    ) -> None:
        self._newest = newest
        self._number_at = number_at
        self._last: OrderedDict[Series, Reading] = OrderedDict()
        """The own time and the value that each series got last."""

    async def time_of(
        self, series: Series, own: Reading, arrival_ns: int, *, is_repeated: bool
    ) -> int | None:
        """Return the time for a value, or None if it is stored already."""
        last = self._last.pop(series, None)
        self._last[series] = own
        if len(self._last) > SERIES_REMEMBERED_MAX:
            self._last.popitem(last=False)
        newest = self._newest(series)
        if newest is None or own.time_ns > newest.time_ns:
            return own.time_ns
        if own == newest:
            return None
        if last is not None and last.time_ns == own.time_ns and not is_repeated:
            is_changed = own.number != last.number
        else:
            stored = await self._number_at(series, own.time_ns)
            if stored is None:
                return own.time_ns
            # After a change of leader, the time may be standing still while the value returns to its first.
            may_be_back = last is None and not is_repeated and own.number != newest.number
            is_changed = stored != own.number or may_be_back
        if not is_changed:
            return None
        if own.time_ns < arrival_ns:
            return arrival_ns
        # The device's clock is ahead. At its arrival, the new value would seem older than the one before.
        return newest.time_ns + 1 if is_plausible(newest.time_ns, arrival_ns) else arrival_ns
