"""Parts of the product with the names that the frozen state machine uses, such as `integer` for the value type."""

from __future__ import annotations

from typing import Any

import numpy as np

from appliance.model import ValueType
from appliance.state import producers, results
from appliance.tsdb.encoding import columns
from appliance.tsdb.query import spec
from appliance.util.capture import Captures


class ProducerTable(producers.ProducerTable):
    @property
    def moments(self) -> Captures[producers.Producer]:
        return self.captures


def _value_type(*, integer: bool) -> ValueType:
    return ValueType.INTEGER if integer else ValueType.FLOAT


def value_dtype(*, integer: bool) -> np.dtype[Any]:
    return columns.value_dtype(_value_type(integer=integer))


def unpack(*, integer: bool, **others: Any) -> columns.Columns:
    return columns.unpack(value_type=_value_type(integer=integer), **others)


def QueryChunk(*, integer: bool, **others: Any) -> spec.QueryChunk:
    return spec.QueryChunk(value_type=_value_type(integer=integer), **others)


def SeriesLatest(sensor: str, metric: str, integer: bool, time: int, value: float) -> results.SeriesLatest:
    return results.SeriesLatest(sensor, metric, _value_type(integer=integer), time, value)


def SeriesInfo(*, integer: bool | None, **others: Any) -> results.SeriesInfo:
    return results.SeriesInfo(value_type=None if integer is None else _value_type(integer=integer), **others)
