"""What the owner asks of the cluster, as plain values. The ledger reads these, and not the operations in the log."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from appliance.state.retention.policies import Policy
from appliance.tsdb.corrections import Correction
from tests.state.alarms.batches import Reading


@dataclass(frozen=True, slots=True)
class Store:
    readings: Sequence[Reading]


@dataclass(frozen=True, slots=True)
class DeleteSeries:
    sensor: str
    metric: str


@dataclass(frozen=True, slots=True)
class DeleteSpan:
    sensor: str
    metric: str
    is_text: bool
    span: range


@dataclass(frozen=True, slots=True)
class SetPolicy:
    policy: Policy


@dataclass(frozen=True, slots=True)
class DeletePolicy:
    sensor: str
    metric: str


@dataclass(frozen=True, slots=True)
class ConfirmTime:
    time_ns: int


@dataclass(frozen=True, slots=True)
class AddCorrection:
    correction: Correction


@dataclass(frozen=True, slots=True)
class DeleteCorrection:
    correction_id: int


Request = (
    Store
    | DeleteSeries
    | DeleteSpan
    | SetPolicy
    | DeletePolicy
    | ConfirmTime
    | AddCorrection
    | DeleteCorrection
)
