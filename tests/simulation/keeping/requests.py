"""What the owner asks of the cluster, as plain values. The ledger reads these, and not the operations in the log."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from appliance.names.policies import Policy
from appliance.tsdb.corrections import Correction
from tests.state.alarms.batches import Reading


class Store(Struct, frozen=True):
    readings: Sequence[Reading]


class DeleteSeries(Struct, frozen=True):
    sensor: str
    metric: str


class DeleteSpan(Struct, frozen=True):
    sensor: str
    metric: str
    is_text: bool
    span: range


class SetPolicy(Struct, frozen=True):
    policy: Policy


class DeletePolicy(Struct, frozen=True):
    sensor: str
    metric: str


class ConfirmTime(Struct, frozen=True):
    time_ns: int


class AddCorrection(Struct, frozen=True):
    correction: Correction


class DeleteCorrection(Struct, frozen=True):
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
