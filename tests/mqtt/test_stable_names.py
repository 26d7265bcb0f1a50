"""The same messages give the same series in every release. A name is stored data, so never record these again.

Each line of the files in senders/ is a sequence of messages, with the last value of each series that it gives.
manual.jsonl has the forms that the reference shows, with the names of 0.10.0. devices.jsonl has those of programs and
home-made boards. A language model wrote these from public descriptions, and no device was recorded. Some of them mix or
split a device: the owner declares their keys, because a better guess would rename the series of others.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

SEQUENCES = {
    f"{path.stem}: {sequence['name']}": sequence
    for path in sorted(Path(__file__).with_name("senders").iterdir())
    for sequence in map(json.loads, path.read_text("utf-8").splitlines())
}


async def last_values(house, messages: list[list[str]]) -> dict[str, dict[str, object]]:
    for message in messages:
        await house.send(message)
    found = {}
    for latest in house.node.state.latest("*", "*", include_text=True):
        found.setdefault(latest.sensor, {})[latest.metric] = latest.value
    return found


@pytest.mark.parametrize("name", SEQUENCES)
async def test_a_sequence_of_messages_gives_the_recorded_series(house, name: str) -> None:
    assert await last_values(house, SEQUENCES[name]["messages"]) == SEQUENCES[name]["series"]
