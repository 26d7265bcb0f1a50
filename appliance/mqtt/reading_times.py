"""Chooses the timestamp of each MQTT value: the message's own, or that of its arrival.

Invariant: a value never replaces a different one, and a message that is sent again counts once if it has a time, or if
this leader received it before. Values whose own times do not go back keep their order. Loop thread only.
"""

from __future__ import annotations

import math
import time
from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Final

from msgspec import Struct

from appliance.limits import CLOCK_AGREEMENT_NS
from appliance.mqtt.message import Conversion, Publication
from appliance.mqtt.messages.payload_times import is_plausible
from appliance.replication.clocks.guess import ArrivalTime
from appliance.tsdb.encoding.series_keys import SeriesKey

BATCH_MESSAGES_MAX: Final = 20
"""The most messages with QoS 1 that are stored before a source has their acknowledgements. It may repeat these."""

SPACING_NS: Final = 1_000
"""The least distance of two arrivals. Values of one series in one message take the nanoseconds between them."""

SET_BACK_NS: Final = 1_000_000_000
"""A clock that is behind the last arrival by more than this was set back."""

LEAD_NS_MAX: Final = 1_000_000_000
"""The usual difference of two clocks. A reading that is further ahead does not raise the time of the next value."""

REMEMBERED_MAX: Final = 10_000
"""The most arrival, raised and moved times that are kept, each. A broker uses a message id again after 65,535."""

SERIES_REMEMBERED_MAX: Final = 10_000
"""The most series whose history is kept, which bounds the memory. A forgotten one is treated as after a failover."""

SAME_TIME_NS: Final = 2_000_000_000
"""Values with one timestamp that arrive within this span have a coarse clock. For later ones, the clock is stuck."""

UNDER_WAY_NS_MAX: Final = 60_000_000_000
"""A message whose time is older than this is history, and may lie before an earlier message without a time."""


class ArrivalTimes:
    """The time at which each message was first received.

    A message that is sent again keeps that time, so it counts once, unless that time has turned out to be ahead.
    """

    def __init__(self, monotonic_ns: Callable[[], int] = time.monotonic_ns) -> None:
        self._monotonic_ns = monotonic_ns
        self._known: OrderedDict[int, tuple[int, int]] = OrderedDict()
        self._last_ns = 0
        self._last_arrived_ns = 0
        self._before_gap_ns = 0
        """The last time before the latest gap between arrivals. Messages that waited through a hang follow it."""

    def time_of(self, message: Publication, now_ns: int) -> int:
        """Return a message's arrival time on the wall clock `now_ns`, or its first one if it is a redelivery.

        Call it in the order of arrival. The times of new messages rise strictly, unless the clock is set back.
        Those that waited through a hang may alternate with later ones, and rise among themselves.
        """
        content = hash((message.topic, message.payload))
        known = self._known.pop(message.packet_id, None)
        if known and message.is_repeated and known[0] == content and known[1] - now_ns <= CLOCK_AGREEMENT_NS:
            time_ns = known[1]
        else:
            time_ns = now_ns - (self._monotonic_ns() - message.arrived_ns)
            gap_ns = message.arrived_ns - self._last_arrived_ns
            if gap_ns < -SET_BACK_NS:
                time_ns = self._before_gap_ns = _after(self._before_gap_ns, time_ns)
            else:
                if gap_ns > SET_BACK_NS:
                    self._before_gap_ns = self._last_ns
                self._last_arrived_ns = message.arrived_ns
                time_ns = self._last_ns = _after(self._last_ns, time_ns)
        if message.packet_id:
            self._known[message.packet_id] = content, time_ns
            if len(self._known) > REMEMBERED_MAX:
                self._known.popitem(last=False)
        return time_ns


def _after(last_ns: int, time_ns: int) -> int:
    """Return `time_ns`, raised to lie after `last_ns` unless the clock was set back."""
    return max(time_ns, last_ns + SPACING_NS) if last_ns - time_ns <= SET_BACK_NS else time_ns


class TimedNumber(Struct, frozen=True, order=True, gc=False):
    """A time and a value. The number of a text is its id."""

    time_ns: int
    number: float


def comparable(number: float) -> float:
    """Return infinity for NaN, which equals nothing. No message gives infinity itself."""
    return math.inf if math.isnan(number) else number


class _History(Struct, gc=False):
    """The earlier messages of a series, as far as they decide the time of the next one."""

    own: TimedNumber | None = None
    """The time and the value of the last message that named a time."""

    is_in_run: bool = False
    """Whether the previous message was a new value with a time. At that time, an earlier value may then return."""

    named_at_ns: int | None = None
    """The arrival of the first message that named this time. None if an earlier leader received it."""

    arrival_ns: int = 0
    stored_ns: int = 0
    """The time that the last value got."""

    floor_ns: int = 0
    """The time of a reading that a faster clock has dated, or of the last value that was raised above that reading."""

    has_lost_floor: bool = False
    """Whether a redelivery of raised values has reset this history, so that the next new value must find the floor."""

    overtaken: range = range(0)
    """Own times that would put a later message before a value that was stored at its arrival."""


class OwnTimes:
    """Decides whether the time that a message names can be used. A gateway may repeat one time with new values.

    `newest` returns the newest reading of a series if that is at or after a time, and `number_at` the value at a time.
    Both include the values that are about to be stored, and return None if there is no such reading.
    """

    def __init__(
        self,
        newest: Callable[[SeriesKey, int], TimedNumber | None],
        number_at: Callable[[SeriesKey, int], Conversion[float | None]],
    ) -> None:
        self._newest = newest
        self._number_at = number_at
        self._histories: OrderedDict[SeriesKey, _History] = OrderedDict()
        self._raised: OrderedDict[tuple[SeriesKey, int], int] = OrderedDict()
        """The times of values without their own that were stored later than they arrived, by series and arrival."""

        self._moved: OrderedDict[tuple[SeriesKey, TimedNumber], int] = OrderedDict()
        """The times that values got in place of their own."""

    def time_after(
        self,
        series: Sequence[SeriesKey],
        last_ns: int,
        own_ns: int | None,
        numbers: Sequence[float],
        arrival_ns: int,
    ) -> int | None:
        """Fast path of `time_of` for a new message with a number of each series: return its time if that is the latest.

        last_ns: no series has a later reading. Return None, with nothing changed, if `time_of` must decide.
        """
        time_ns = ArrivalTime(arrival_ns) if own_ns is None else own_ns
        histories = list(filter(None, map(self._histories.get, series)))
        if time_ns <= last_ns or len(histories) < len(series):
            return None
        for history in histories:
            if history.has_lost_floor or time_ns <= history.stored_ns or time_ns <= history.floor_ns:
                return None
            if own_ns is not None and (
                own_ns in history.overtaken or (history.own and history.own.time_ns == own_ns)
            ):
                return None
        overtaken = range(arrival_ns - UNDER_WAY_NS_MAX, arrival_ns + 1)
        for key, history, number in zip(series, histories, numbers, strict=True):
            if own_ns is None:
                history.overtaken = overtaken
            else:
                history.own, history.named_at_ns = TimedNumber(own_ns, number), arrival_ns
            history.arrival_ns, history.stored_ns, history.is_in_run = arrival_ns, time_ns, own_ns is not None
            self._histories.move_to_end(key)
        return time_ns

    def time_of(
        self,
        series: SeriesKey,
        own_ns: int | None,
        number: float,
        arrival_ns: int,
        *,
        is_repeated: bool,
        now_ns: int | None = None,
    ) -> Conversion[int | None]:
        """Return the timestamp at which to store a value, or None if it is a duplicate of a stored one.

        own_ns: the timestamp in its message, if any.
        now_ns: this node's time, if the clocks of other nodes may date values of the series meanwhile.

        The result is an ArrivalTime if it is `arrival_ns`, and was not derived from the time of a device or a reading.
        """
        arrival_ns = ArrivalTime(arrival_ns)
        is_first = series not in self._histories
        history = self._history_of(series, arrival_ns, is_repeated=is_repeated)
        if own_ns is None:
            if is_first or (history.has_lost_floor and not is_repeated):
                history.has_lost_floor = False
                self._raise_floor(series, history, arrival_ns, CLOCK_AGREEMENT_NS)
            elif now_ns is not None:
                # A reading between the arrival and now may have come while the message waited, and then is later.
                # Each value looks anew, because another node may merge its holding file at any time.
                self._raise_floor(series, history, now_ns, LEAD_NS_MAX)
            return (
                yield from self._without_own(series, history, number, arrival_ns, is_repeated=is_repeated)
            )
        own = TimedNumber(own_ns, number)
        time_ns = yield from self._with_own(series, history, own, arrival_ns, is_repeated=is_repeated)
        if time_ns is not None and time_ns != own_ns:
            self._moved[series, own] = time_ns
            if len(self._moved) > REMEMBERED_MAX:
                self._moved.popitem(last=False)
        return time_ns

    def _with_own(
        self, series: SeriesKey, history: _History, own: TimedNumber, arrival_ns: int, *, is_repeated: bool
    ) -> Conversion[int | None]:
        """Return the timestamp for a value whose message has one, or None if the value is stored already."""
        last, history.own = history.own, own
        if last == own:
            return None
        is_same_time = last is not None and last.time_ns == own.time_ns
        if not is_same_time:
            history.named_at_ns = arrival_ns
        # A door that opens and closes within one tick of its clock repeats a time and a value, but no message.
        may_be_back, history.is_in_run = is_same_time and history.is_in_run, True
        newest = self._newest(series, own.time_ns)
        if newest and last is None and not is_repeated:
            # A new leader sees such a run only by its readings, which lie nanoseconds apart.
            may_be_back = newest.time_ns - own.time_ns < SPACING_NS and newest.number != own.number
        if newest and not may_be_back:
            for time_ns in dict.fromkeys((own.time_ns, self._moved.get((series, own), own.time_ns))):
                if (yield from self._stored_at(series, time_ns, newest)) == own.number:
                    history.stored_ns, history.is_in_run = time_ns, is_repeated
                    return None
        if own.time_ns in history.overtaken:
            return self._at_arrival(series, history, arrival_ns)
        if is_same_time:
            return (yield from self._after_same_time(series, history, arrival_ns))
        history.stored_ns = own.time_ns
        if newest is None or (stored := (yield from self._stored_at(series, own.time_ns, newest))) is None:
            return own.time_ns
        if is_repeated:
            return (yield from self._time_of_repeated(series, history, stored, arrival_ns))
        history.named_at_ns = None
        return self._at_arrival(series, history, arrival_ns)

    def _stored_at(self, series: SeriesKey, time_ns: int, newest: TimedNumber) -> Conversion[float | None]:
        return newest.number if time_ns == newest.time_ns else (yield from self._number_at(series, time_ns))

    def _history_of(self, series: SeriesKey, arrival_ns: int, *, is_repeated: bool) -> _History:
        """Return the history of a series in the LRU cache.

        Reset it if the broker redelivers from an earlier message on.
        """
        history = self._histories.pop(series, None)
        if history is None or (is_repeated and arrival_ns <= history.arrival_ns):
            history = _History()
        history.arrival_ns = arrival_ns
        self._histories[series] = history
        if len(self._histories) > SERIES_REMEMBERED_MAX:
            self._histories.popitem(last=False)
        return history

    def _raise_floor(self, series: SeriesKey, history: _History, clock_ns: int, lead_ns_max: int) -> None:
        """Let values without a time come after the newest reading, if that is ahead of `clock_ns` within the limit."""
        ahead = self._newest(series, clock_ns)
        if ahead and ahead.time_ns - clock_ns <= lead_ns_max:
            history.floor_ns = max(history.floor_ns, ahead.time_ns)

    def _without_own(
        self, series: SeriesKey, history: _History, number: float, arrival_ns: int, *, is_repeated: bool
    ) -> Conversion[int]:
        """Return the timestamp for a value whose message has none: its arrival, or just after a later previous value.

        A redelivered value gets its first time again, so that it counts once.
        """
        if is_repeated and (series, arrival_ns) in self._raised:
            time_ns = self._raised[series, arrival_ns]
            history.has_lost_floor = True
        elif (time_ns := _after_previous(history, arrival_ns)) != arrival_ns:
            # The history may not know all that is stored there, as after a redelivery.
            ahead = self._newest(series, time_ns)
            if ahead and (yield from self._number_at(series, time_ns)) not in (None, number):
                time_ns = history.floor_ns = self._after_newest(series, arrival_ns)
            self._raised[series, arrival_ns] = time_ns
            if len(self._raised) > REMEMBERED_MAX:
                self._raised.popitem(last=False)
        history.stored_ns = time_ns
        history.is_in_run = False
        history.overtaken = range(arrival_ns - UNDER_WAY_NS_MAX, time_ns + 1)
        return time_ns

    def _after_same_time(
        self, series: SeriesKey, history: _History, arrival_ns: int
    ) -> Conversion[int | None]:
        """Return the timestamp for a new value whose message has the same timestamp as the one before.

        That is the next nanosecond if both arrived close together, or else the time of arrival.
        """
        assert history.own is not None
        if history.named_at_ns is not None and arrival_ns - history.named_at_ns <= SAME_TIME_NS:
            history.stored_ns += 1
            stored = yield from self._number_at(series, history.stored_ns)
            if stored is None or stored == history.own.number:
                return history.stored_ns
        return self._at_arrival(series, history, arrival_ns)

    def _time_of_repeated(
        self, series: SeriesKey, history: _History, stored: float | None, arrival_ns: int
    ) -> Conversion[int | None]:
        """Return a free time for a redelivered value, or None if it is stored at or just after its timestamp.

        stored: the value at the timestamp itself.
        """
        assert history.own is not None
        for _ in range(BATCH_MESSAGES_MAX):
            if stored is None:
                break
            if stored == history.own.number:
                return None
            history.stored_ns += 1
            stored = yield from self._number_at(series, history.stored_ns)
        if self._newest(series, history.stored_ns) is None:
            return history.stored_ns
        return self._at_arrival(series, history, arrival_ns)

    def _at_arrival(self, series: SeriesKey, history: _History, arrival_ns: int) -> int:
        """Return the time of arrival for a value whose own timestamp is unusable, and record that in the history.

        If the series has a later reading, because the device's clock is ahead, return the nanosecond after that.
        """
        assert history.own is not None
        time_ns = history.stored_ns = self._after_newest(series, arrival_ns)
        history.overtaken = range(history.own.time_ns, time_ns + 1)
        return time_ns

    def _after_newest(self, series: SeriesKey, arrival_ns: int) -> int:
        """Return `arrival_ns`, or the nanosecond after the newest reading if that is ahead by a plausible time."""
        ahead = self._newest(series, arrival_ns)
        return ahead.time_ns + 1 if ahead and is_plausible(ahead.time_ns, arrival_ns) else arrival_ns


def _after_previous(history: _History, arrival_ns: int) -> int:
    """Return `arrival_ns`, raised to lie after the previous value and the floor."""
    time_ns = arrival_ns
    if history.own is not None and is_plausible(history.stored_ns, arrival_ns):
        time_ns = max(arrival_ns, history.stored_ns + 1)
    if time_ns <= history.floor_ns <= arrival_ns + CLOCK_AGREEMENT_NS:
        time_ns = history.floor_ns = history.floor_ns + 1
    return time_ns
