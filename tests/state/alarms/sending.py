"""Sends batches to a state with alarms, and reads their events."""

from __future__ import annotations

from collections.abc import Sequence

from appliance.state.alarms.texts import sentence
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import Home


def send(home: Home, readings: Sequence[Reading]) -> None:
    home.commit(write_batch(home.state, readings))


def history(home: Home) -> list[str]:
    return [sentence(event) for event in home.state.alarms.events.by_id.values()]
