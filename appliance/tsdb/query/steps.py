"""The steps of a running total, and what they add to each window.

A step lies between two times, (begin, end]. It counts for the window that ends at or after its end, so a reading on
an edge closes the earlier window. A step that is *spread* is shared out by time among the windows that it crosses.

Invariant: each share is the difference of one function of time, so windows add up however a span is cut. The shares
of an integer are integers. Vectorized: no Python loop per step or window.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple, Protocol

import numpy as np
from numpy.typing import NDArray

from appliance.errors import InvalidArgument
from appliance.tsdb.encoding.columns import Columns, Times, Values
from appliance.tsdb.query.held import EMPTY_WINDOWS_MAX
from appliance.tsdb.query.outliers import Mask
from appliance.tsdb.query.pieces import Indexes, changes
from appliance.tsdb.query.series_reader import AGGREGATED_READINGS

_INTEGER_SHARE_MAX: Final = float(1 << 63) - 1024
"""The largest float that an int64 holds."""


class Steps(NamedTuple):
    """Steps of a running total as columns, in order of time and without overlap.

    Each adds its amount in (begin, end].
    """

    begins: Times
    ends: Times
    amounts: Values

    def where(self, some: slice | Mask | Indexes) -> Steps:
        return Steps(self.begins[some], self.ends[some], self.amounts[some])

    @property
    def lengths_ns(self) -> NDArray[np.uint64]:
        # The difference of two times fits 64 bits without a sign.
        return (self.ends - self.begins).view(np.uint64)

    def counted_by(self, times: Times) -> Values:
        """Return the part of each step's amount that has accrued by its time in `times`, if it is spread evenly."""
        shares = (times - self.begins).view(np.uint64) / self.lengths_ns * self.amounts
        if self.amounts.dtype != np.float64:
            shares = np.rint(shares).clip(-_INTEGER_SHARE_MAX, _INTEGER_SHARE_MAX).astype(self.amounts.dtype)
            # Beyond 53 bits, rounding may take a share past its whole.
            shares = shares.clip(np.minimum(self.amounts, 0), np.maximum(self.amounts, 0))
        return np.where(times == self.ends, self.amounts, shares)


class Numbered(Protocol):
    """Windows that are counted from 0, as by `Numbering`."""

    def numbers(self, times: Times) -> NDArray[np.uint64]: ...
    def starts(self, numbers: NDArray[np.uint64]) -> Times: ...


class Spreader:
    """Turns steps into amounts with times, whose sum in each window is its increase.

    has_limit: the caller stops after EMPTY_WINDOWS_MAX windows at most, so that any number may be asked for.
    """

    def __init__(self, windows: Numbered, *, has_limit: bool = False) -> None:
        self._windows = windows
        self._has_limit = has_limit
        self._empty_count = 0

    def amounts(
        self, steps: Steps, first: int, last: int, *, longer_than_ns: int, is_spread: Callable[[Steps], Mask]
    ) -> Iterator[Columns]:
        """Yield the steps' amounts within first <= time <= last, each with a time in the window that it counts for.

        A spread step has one amount for each window that it crosses. is_spread: decides which of the steps are spread
        that are longer than `longer_than_ns` and cross an edge. Raises InvalidArgument for too many windows.
        """
        steps = steps.where(
            slice(steps.ends.searchsorted(first, "right"), steps.begins.searchsorted(last, "right"))
        )
        # `cut` narrows to the indexes of the steps that are long, cross an edge, and are spread.
        cut = np.flatnonzero(steps.lengths_ns > longer_than_ns)
        if len(cut):
            long = steps.where(cut)
            lows, highs = self._window_numbers(long, first, last)
            cut = cut[(lows != highs) | (long.begins < first) | (long.ends - 1 > last)]
        if len(cut):
            cut = cut[is_spread(steps.where(cut))]
        ends_later = len(steps.ends) and steps.ends.item(-1) - 1 > last
        # A last step that is not spread counts where it ends, which is beyond the span.
        if ends_later and len(steps.ends) - 1 not in cut[-1:]:
            steps = steps.where(slice(-1))
        if len(cut):
            yield from self._shares(steps, cut, first, last)
        elif len(steps.ends):
            yield Columns(steps.ends - 1, steps.amounts)

    def one_per_window(self, ends: Times, first: int, last: int) -> Times:
        """Return the first of the ascending ends of steps that counts for each window of first..last."""
        ends = ends[(first < ends) & (ends - 1 <= last)]
        return ends[changes(self._windows.numbers(ends - 1))] if len(ends) else ends

    def _window_numbers(
        self, steps: Steps, first: int, last: int
    ) -> tuple[NDArray[np.uint64], NDArray[np.uint64]]:
        """Return the first and the last window that each step touches within first..last."""
        numbers = self._windows.numbers
        return numbers(np.maximum(steps.begins, first)), numbers(np.minimum(steps.ends - 1, last))

    def _shares(self, steps: Steps, cut: Indexes, first: int, last: int) -> Iterator[Columns]:
        """Yield one amount for each step. The steps at the indexes `cut` get one for each window that they cross."""
        lows, highs = self._window_numbers(steps.where(cut), first, last)
        # The output has counts[i] rows for step i, from row offsets[i] on. It is made a slice of rows at a time.
        counts = np.ones(len(steps.ends), np.int64)
        counts[cut] += np.minimum(highs - lows, EMPTY_WINDOWS_MAX + 1).astype(np.int64)
        offsets = counts.cumsum() - counts
        row_count = int(counts.sum())
        self._empty_count += row_count - len(counts)
        if self._empty_count > EMPTY_WINDOWS_MAX and not self._has_limit:
            raise InvalidArgument(
                "step",
                f"more than {EMPTY_WINDOWS_MAX} windows lie between the readings of a meter: ask for wider windows or "
                "a shorter range",
            )
        for begin in range(0, row_count, AGGREGATED_READINGS):
            rows = np.arange(begin, min(begin + AGGREGATED_READINGS, row_count))
            # For each row, its step, and that step's index in `cut` if it is there.
            of_step = offsets.searchsorted(rows, "right") - 1
            times, amounts = steps.ends[of_step] - 1, steps.amounts[of_step]
            of_cut = np.minimum(cut.searchsorted(of_step), len(cut) - 1)
            is_cut = cut[of_cut] == of_step
            of_cut, spread = of_cut[is_cut], steps.where(of_step[is_cut])
            # For each row of a spread step, its window, and the part (since, until] of the step that lies in it.
            numbers = lows[of_cut] + (rows - offsets[of_step])[is_cut].astype(np.uint64)
            since = np.where(
                numbers > lows[of_cut], self._windows.starts(numbers), np.maximum(spread.begins, first)
            )
            following = self._windows.starts(np.minimum(numbers + np.uint64(1), highs[of_cut]))
            until = np.where(numbers < highs[of_cut], following, np.minimum(spread.ends - 1, last) + 1)
            with np.errstate(all="ignore"):
                amounts[is_cut] = spread.counted_by(until) - spread.counted_by(since)
            times[is_cut] = until - 1
            yield Columns(times, amounts)
