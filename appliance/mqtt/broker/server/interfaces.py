"""The parts of the process that the server uses. `daemon/` passes them in. Loop thread only."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol

from appliance.mqtt.broker.commits.readings import Row
from appliance.mqtt.broker.sessions.message import Message
from appliance.node.status.status import Problem


class Readings(Protocol):
    """Finds the readings of the messages of one period of serving."""

    def read(self, message: Message, done: Callable[[Sequence[Row] | None], None]) -> None:
        """Call `done` with the readings of a message. Messages are answered in their order."""

    async def run(self) -> None:
        """Answer `read`, until cancelled."""

    def mark(self) -> None:
        """Note that the readings from before the previous mark no longer wait."""

    def count_left_out(self, count: int, is_text: bool, reason: str) -> None: ...

    async def store(self, rows: Sequence[Row]) -> None:
        """Store readings that the broker's own operations can no longer carry."""

    def problems(self) -> list[Problem]: ...
