"""A recorder on a fake node whose clock runs."""

from __future__ import annotations

import time
from collections.abc import Sequence

from appliance import features
from appliance.ingest.left_out import LeftOut
from appliance.mqtt.converter import Converter
from appliance.mqtt.discovery.keeper import Discovery
from appliance.mqtt.recorder import Recorder
from appliance.tsdb.encoding.series_keys import SeriesKey, is_text_key, names_of
from tests.ingest import fake_node


class FakeNode(fake_node.FakeNode):
    """A fake node whose clock starts at NOW_NS."""

    def __init__(self, level: int = features.LEVEL) -> None:
        super().__init__(level=level)
        self._started_ns = time.monotonic_ns()

    def wall_ns(self) -> int:
        return super().wall_ns() + time.monotonic_ns() - self._started_ns


def recorder_for(
    node: FakeNode, left_out: LeftOut, topics: Sequence[str] | None, series_max: int = 100_000
) -> Recorder:
    async def stored_value(key: SeriesKey, time_ns: int) -> float | str | None:
        return dict(node.readings(*names_of(key), is_text=is_text_key(key))).get(time_ns)

    return Recorder(
        node,
        left_out,
        Converter(
            node,
            left_out,
            topics,
            stored_value=stored_value,
            discovery=Discovery(node, left_out),
            series_max=series_max,
        ),
    )
