"""Predicts whether readings would change an alarm, before they are written.

Such a write skips the batching delay.

Invariant: it changes nothing, and `apply` never uses it. In doubt about a reading, the answer is yes. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum, auto
from typing import Final

import numpy as np

from appliance.errors import NotApplied
from appliance.model import MeterKind
from appliance.state.alarms.instance_table import InstanceTable
from appliance.state.alarms.rule_table import RuleTable
from appliance.state.alarms.rules import Rule
from appliance.state.keys import KEY_KINDS
from appliance.state.write_operations import SmallWrite, Submission
from appliance.tsdb.encoding.batch import KIND_MASK
from appliance.tsdb.encoding.batch_codec import decode_batch
from appliance.tsdb.encoding.kinds import FLOAT_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import Names, names_of
from appliance.tsdb.series.batch_writes import keys_of
from appliance.tsdb.series.table import SeriesTable

READINGS_MAX: Final = 500
"""The most readings that are checked. It is done one by one on the event loop, before each write."""

Value = float | int | bytes


class AlarmChange(IntEnum):
    """Whether a write changes an alarm. For several writes, the greatest answer holds."""

    NO = auto()
    UNKNOWN = auto()
    """The write is too large to check, or is no batch. It waits only for the write budget."""

    YES = auto()


class AlarmForecast:
    def __init__(self, series: SeriesTable, rules: RuleTable, instances: InstanceTable) -> None:
        self._series = series
        self._rules = rules
        self._instances = instances

    @property
    def has_rules(self) -> bool:
        return bool(self._rules.states)

    def change_by(self, submission: Submission) -> AlarmChange:
        """Predict whether an operation would turn an alarm instance bad or good. Writes of keys never do."""
        if not self._rules.states:
            return AlarmChange.NO
        operation = submission.operation() if isinstance(submission, SmallWrite) else submission
        if operation.WhichOneof("kind") in KEY_KINDS:
            return AlarmChange.NO
        write = operation.write_batch
        try:
            if not 0 < write.count + sum(run.count for run in write.runs) <= READINGS_MAX:
                return AlarmChange.UNKNOWN
            batch = decode_batch(write).batch
            keys = keys_of(self._series.stats, batch.series, batch.names)
        except NotApplied:
            return AlarmChange.YES
        kinds = (batch.series & KIND_MASK).tolist()
        columns = zip(keys, kinds, batch.bits.tolist(), batch.bits.view(np.float64).tolist(), strict=True)
        for key, kind, bits, number in columns:
            value = number if kind == FLOAT_KIND else bits
            if kind == TEXT_KIND:
                value = batch.texts[bits]
            if self._is_changed(names_of(key), value):
                return AlarmChange.YES
        return AlarmChange.NO

    def change_by_rows(self, rows: Sequence[tuple[Names, int, Value]]) -> AlarmChange:
        """Predict whether readings, given as (names, time, value), would turn an alarm instance bad or good."""
        if not self._rules.states:
            return AlarmChange.NO
        if len(rows) > READINGS_MAX:
            return AlarmChange.UNKNOWN
        is_changed = any(self._is_changed(names, value) for names, _, value in rows)
        return AlarmChange.YES if is_changed else AlarmChange.NO

    def _is_changed(self, names: Names, value: Value) -> bool:
        return any(self._changes(state.rule, names, value) for state in self._rules.watching(*names))

    def _changes(self, rule: Rule, names: Names, value: Value) -> bool:
        instance = self._instances.by_key.get((rule.name, names[0], "" if rule.is_silence else names[1]))
        was_bad = instance is not None and instance.is_bad
        if rule.is_silence:
            return was_bad
        if rule.is_on_text:
            is_evaluated = instance is not None or rule.begins_with(is_text=isinstance(value, bytes))
            is_bad = rule.is_bad_state(value.decode(errors="replace") if isinstance(value, bytes) else value)
            return is_evaluated and is_bad != was_bad
        if isinstance(value, bytes):
            return False
        if names in self._series.corrected.corrections.by_names:
            # The alarm will see a corrected value, which is not known here.
            return True
        if rule.is_on_count:
            series = self._series.find(*names)
            present = series and self._series.present.of(series)
            if instance is None or instance.meter is None or not present:
                return False
            amount = value if instance.meter.kind is MeterKind.AMOUNT else abs(value - present.value)
            value = (instance.meter.count(0) or 0.0) + amount
        return rule.is_bad(value, was_bad=was_bad) != was_bad
