"""Refuses a write whose times are in another unit, and reports other times of 1970 in the arrivals. Loop thread."""

from __future__ import annotations

import numpy as np
from numpy.typing import ArrayLike

from appliance.errors import InvalidArgument
from appliance.ingest.influx.values import YEAR_1970_NS
from appliance.model import COUNTER_PRODUCER_PREFIX, IMPORT_PRODUCER
from appliance.node.standby import AnyNode
from appliance.node.status.arrivals import Reason, Sender
from raftberry_grpc.time_units import CENTURY_BY_UNIT, unit_complaint


def check_early_times(node: AnyNode, sender: Sender | None, times: ArrayLike, producer_id: str) -> None:
    """Check the times of a request that has one in 1970. Raises InvalidArgument."""
    column = np.asarray(times, np.int64)
    early = column[(column >= 0) & (column < YEAR_1970_NS)]
    # An import brings back whatever an export found, and its command has settled the unit. So has `write`.
    if not (IMPORT_PRODUCER.fullmatch(producer_id) or producer_id.startswith(COUNTER_PRODUCER_PREFIX)):
        for century in CENTURY_BY_UNIT.values():
            if len(wrong := early[(early >= century.start) & (early < century.stop)]):
                raise InvalidArgument(
                    "time_unix_nano", f"{unit_complaint(int(wrong[0]))}. Nothing was written"
                )
    if sender:
        detail = (
            f"time_unix_nano {early.min()} puts a reading into 1970: unless it is a counter, check that the "
            "device's clock is set"
        )
        node.arrivals.note_refusal(sender, Reason.WRONG_TIME, detail)
