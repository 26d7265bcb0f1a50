"""Makes a batch of as many parsed readings as fit one operation of the log, for every input protocol.

Invariant: the batch keeps the order of the readings, is within the limits of limits.py, and gives each series values
of the type that it holds. Each reading that it does not hold exactly is counted. It does no I/O.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from typing import Final

import numpy as np

from appliance import limits
from appliance.errors import InvalidArgument
from appliance.ingest.conflicts import Writer
from appliance.ingest.conversion import Mask, convert
from appliance.ingest.known_fields import KnownFields, version_of
from appliance.ingest.left_out import FORBIDDEN, REFUSED, ROUNDED, TEXT, Losses
from appliance.ingest.missing_times import MissingTimes
from appliance.ingest.readings import STRING, TYPE_MASK, Column, Readings
from appliance.ingest.series_lookup import SeriesLookup
from appliance.names.spelling import kept_name
from appliance.node.access.access import Caller
from appliance.state import StateMachine
from appliance.times.time_slice import Steps
from appliance.tsdb.encoding.batch import KIND_BITS, KIND_MASK, Batch, SeriesIds
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey
from appliance.tsdb.series.last_texts import TEXTS_FULL

READINGS_MAX: Final = 50_000
TEXTS_MAX: Final = 4_000
TEXT_BYTES_MAX: Final = limits.MIB
"""The most that one operation holds, unless it must be atomic. Every node applies it in one event-loop iteration."""


class BatchBuilder:
    """Builds one batch."""

    def __init__(self, state: StateMachine, readings: Readings, *, is_atomic: bool) -> None:
        """Prepare to build a batch from the first of `readings`, which must not be empty.

        is_atomic: the batch must have all of them, and each series of numbers once.
        """
        if is_atomic and len(readings) > limits.SERIES_PER_REQUEST_MAX + limits.TEXTS_PER_REQUEST_MAX:
            raise too_much_for_a_sequence()
        self._state = state
        self._is_atomic = is_atomic
        self._origins: list[tuple[int, int, bytes]] = []
        self.version = version_of(state)
        self.losses = Losses()
        self.count = len(readings) if is_atomic else _fitting_count(readings)
        """The number of readings that are in the batch or counted in `losses`."""

        self.readings = readings
        """After `build`, the readings of the batch."""

        self.batch: Batch | None = None
        """After `build`, the batch. None if all readings are left out."""

    def build(
        self,
        known: KnownFields,
        caller: Caller,
        limits_met: dict[int, str],
        times: MissingTimes | None,
        writer: Writer | None = None,
    ) -> Steps[None]:
        """Look up the readings' series, convert their values, and set `batch`, in short steps. Raises NotApplied.

        limits_met: the refusal that new series get, by their value type.
        times: gives timestamps to readings without one. With None, they stay without.
        """
        self._cut()
        ids = known.ids_of(self.readings.fields, self._state)
        lookup = None
        if np.count_nonzero(ids) < len(ids):
            lookup = SeriesLookup(self._state, caller, limits_met, writer)
            self.count = yield from lookup.fill(self.readings, ids, is_atomic=self._is_atomic)
            self._cut()
            ids = ids[: self.count]
            if lookup.settled:
                known.add(lookup.settled, self.version, self._state)
            self._count_refused(ids, lookup)
        if self._is_atomic:
            _check_atomic(self.readings, ids, lookup.name_bytes if lookup else 0)
        if times is not None:
            times.fill(self.readings.times, ids, self._state)
        origins = lookup.origins if lookup else []
        if writer and writer.has_floats:
            # Such ids widen a series of integers, also for whole values: after a convert, fractions will follow.
            ids = _of_floats(ids)
            origins = [(field, _of_floats(np.array(own)).item(), origin) for field, own, origin in origins]
        bits, is_inexact = convert(self.readings.fields, ids, self.readings.bits)
        if is_inexact is not None:
            ids[self._count_inexact(is_inexact, ids)] = 0
        if self.readings.texts:
            self._leave_out_long_texts(ids, bits, list(lookup.names) if lookup else [])
        if self.losses.counts:
            kept = ids.nonzero()[0]
            if not len(kept):
                return
            self.readings, ids, bits = self.readings.select(kept), ids[kept], bits[kept]
        bits, texts = _listed_once(self.readings.texts, ids, bits)
        if lookup is None:
            self.batch = Batch(ids, self.readings.times, bits, texts=texts)
            return
        self._origins = origins
        if REFUSED in self.losses.counts or TEXT in self.losses.counts:
            written = set(ids.tolist())
            self._origins = [each for each in self._origins if each[1] in written]
        brought = [(series_id, origin) for _, series_id, origin in self._origins]
        self.batch = Batch(ids, self.readings.times, bits, list(lookup.names), texts, brought)

    def note_applied(self, batch: Batch, known: KnownFields, state: StateMachine) -> None:
        """Cache in `known` the fields whose origins the batch has stored, so their next line needs no look-up."""
        if self._origins:
            new_ids = state.series_ids(batch.names).tolist()
            ids_by_field = {
                field: series_id if series_id > 0 else new_ids[~(series_id >> KIND_BITS)]
                for field, series_id, _ in self._origins
            }
            known.add(ids_by_field, self.version, state)

    def _cut(self) -> None:
        if self.count < len(self.readings):
            self.readings = self.readings.select(slice(self.count))

    def _count_refused(self, ids: SeriesIds, lookup: SeriesLookup) -> None:
        if not lookup.refusals:
            return
        fields = self.readings.fields[ids == 0]
        is_text = fields & TYPE_MASK == STRING
        for reason, refused in ((REFUSED, fields[~is_text]), (TEXT, fields[is_text])):
            if len(refused):
                self.losses.add(reason, len(refused), lookup.refusals[refused.item(0)])
        if lookup.forbidden:
            forbidden_count = np.count_nonzero(np.isin(fields, lookup.forbidden))
            self.losses.add(FORBIDDEN, int(forbidden_count), lookup.refusals[lookup.forbidden[0]])

    def _leave_out_long_texts(self, ids: SeriesIds, bits: Column, names: list[SeriesKey]) -> None:
        """Count the texts for which the cluster has no space, and set their ids to 0."""
        at = self._state.last_texts.too_long(
            Batch(ids, self.readings.times, bits, names, self.readings.texts)
        )
        if len(at):
            name = "/".join(self.readings.describe(self.readings.fields.item(at[0])).series)
            self.losses.add(TEXT, len(at), f"{name}: {TEXTS_FULL}")
            ids[at] = 0

    def _count_inexact(self, is_inexact: Mask, ids: SeriesIds) -> Mask:
        """Count in `losses` the inexact values, which float series round and integer series refuse.

        Return a mask of the refused.
        """
        is_refused: Mask = is_inexact & (ids & KIND_MASK == INTEGER_KIND)
        for reason, is_lost in ((REFUSED, is_refused), (ROUNDED, is_inexact & ~is_refused)):
            if len(at := is_lost.nonzero()[0]):
                [(series, _, value)] = self.readings.select(at[:1]).rows()
                name = "/".join(kept_name(self._state.keeps_spelling, *series))
                held = "whole numbers of 64 bits" if reason == REFUSED else f"floats, which round {value!r}"
                self.losses.add(reason, len(at), f"{name} holds {held}")
        return is_refused


def too_much_for_a_sequence() -> InvalidArgument:
    """Return the error for a body with a sequence that does not fit one operation."""
    return InvalidArgument(
        "Sequence",
        f"a body with a Sequence names each series once, and at most {limits.SERIES_PER_REQUEST_MAX}: "
        "nothing was written",
    )


def _of_floats(ids: SeriesIds) -> SeriesIds:
    """Return series ids with the kind of floats in place of that of integers."""
    return np.where(ids & KIND_MASK == INTEGER_KIND, ids & ~KIND_MASK | FLOAT_KIND, ids)


def _fitting_count(readings: Readings) -> int:
    """Return how many leading readings fit one operation, by the limits on readings, texts and bytes of text."""
    end = min(len(readings), READINGS_MAX)
    texts = readings.texts
    if len(texts) <= TEXTS_MAX and sum(map(len, texts)) <= TEXT_BYTES_MAX:
        return end
    at = (readings.fields[:end] & TYPE_MASK == STRING).nonzero()[0]
    sizes = np.array([len(texts[position]) for position in readings.bits[at[:TEXTS_MAX]].tolist()], np.int64)
    fitting = sizes.cumsum().searchsorted(TEXT_BYTES_MAX, "right")
    return at.item(fitting) if fitting < len(at) else end


def _check_atomic(readings: Readings, ids: SeriesIds, name_bytes: int) -> None:
    """Raise InvalidArgument unless one operation can hold the readings, with each series of numbers once."""
    numbers = [series_id for series_id in ids.tolist() if series_id and series_id & KIND_MASK != TEXT_KIND]
    if (
        len(numbers) > min(len(set(numbers)), limits.SERIES_PER_REQUEST_MAX)
        or len(readings.texts) > limits.TEXTS_PER_REQUEST_MAX
        or name_bytes + sum(map(len, readings.texts)) > limits.MESSAGE_BYTES_MAX
    ):
        raise too_much_for_a_sequence()


def _listed_once(texts: Sequence[bytes], ids: SeriesIds, bits: Column) -> tuple[Column, list[bytes]]:
    """Deduplicate the texts that the readings use.

    Return `bits` with the new indexes of the texts, and the list of them.
    """
    if not texts:
        return bits, []
    at = (ids & KIND_MASK == TEXT_KIND).nonzero()[0]
    used = list(map(texts.__getitem__, bits[at].tolist()))
    positions = dict(zip(dict.fromkeys(used), count(), strict=False))
    bits = bits.copy()
    bits[at] = np.fromiter(map(positions.__getitem__, used), np.int64, len(used))
    return bits, list(positions)
