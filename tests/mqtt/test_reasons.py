"""A message that gives no reading is listed with a reason that says what to do."""

from __future__ import annotations

import pytest

from appliance.ingest.left_out import LeftOut
from appliance.node.status.arrivals import Sender, Way
from tests.mqtt.recording import FakeNode, received, recorder_for


@pytest.mark.parametrize(
    ("payload", "advice"),
    [
        ("21,5", "with a point"),
        (" -0,25\n", "with a point"),
        ('{"t": "1.021,5", "mode": "eco"}', "with a point"),
        ("21.5 °C", "without its unit"),
        ("45%", "without its unit"),
        ("21,5°C", "with a point"),
        ("heat", "--topic"),
        ("1,2,3", "--topic"),
    ],
)
async def test_text_that_is_not_stored_is_listed_with_advice(payload: str, advice: str) -> None:
    node = FakeNode()
    arrival = received(0, 0, "garten/pool/temp", payload.encode(), sender=Sender(Way.BROKER, "pool"))
    await recorder_for(node, LeftOut(), None).record([arrival])
    (refusal,) = node.arrivals.report().refusals
    assert advice in refusal.detail
    assert not refusal.detail.endswith("…")
    assert not list(node.state.series_names(include_text=True))
