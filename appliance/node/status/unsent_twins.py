"""Finds the twins of devices that a forwarding leaves out, because its position has only the globs of their sensors.

Such a position cannot gain a glob without sending all history again, so a second forwarding must send the twins. Loop
thread only.
"""

from __future__ import annotations

from collections.abc import Sequence

from appliance.names.forwarded_twins import device_twins_glob
from appliance.state import StateMachine
from appliance.state.forward.position import MarkedPosition
from appliance.state.forward.receivers import StoredReceiver
from appliance.util.options import duration_option, option_words
from appliance.util.shell import shell_command


class UnsentTwins:
    def __init__(self) -> None:
        self._version: object = None
        self._found: dict[object, str] = {}

    def first(
        self, state: StateMachine, position_id: int, other_ids: Sequence[int]
    ) -> tuple[str, str] | None:
        """Return a twin that neither a position nor the others select, and the glob of all such twins."""
        position = state.marks.find(position_id)
        if position is None:
            return None
        globs = position.header.sensors
        if not (glob := device_twins_glob(globs[0])) or glob in globs:
            return None
        if self._version != state.series_version:
            self._version, self._found = state.series_version, {}
        positions = [position, *filter(None, map(state.marks.find, other_ids))]
        key = tuple((*one.header.sensors, "", *one.header.metrics) for one in positions)
        if key not in self._found:
            self._found[key] = _search(state, position, positions)
        return (self._found[key], glob) if self._found[key] else None


def _search(state: StateMachine, position: MarkedPosition, positions: Sequence[MarkedPosition]) -> str:
    # The last spelling is the composed one, which new series have.
    sensors, metrics = device_twins_glob(position.header.sensors[-1]), position.header.metrics[-1]
    for piece in state.marks.series.matching(sensors, metrics, include_text=True):
        for sensor, metric in zip(piece.sensors.decoded(), piece.metrics.decoded(), strict=True):
            if not any(one.selects(sensor, metric) for one in positions):
                return sensor
    return ""


def command_for_twins(receiver: StoredReceiver, glob: str, *, is_raw: bool) -> str:
    """Return the command that sends the twins as a receiver gets their sensors."""
    options = {
        "--name": f"{receiver.name}-twins",
        "--sensor": glob,
        "--metric": None if receiver.metric == "*" else receiver.metric,
        "--tag": list(receiver.tags),
        "--as-written": receiver.as_written,
        "--raw": is_raw,
        "--interval": duration_option(receiver.interval_nano),
        "--receiver-ca": "ca.pem" if receiver.ca else None,
    }
    return shell_command("sudo raftberry auto-forward on URL", options=option_words(options))
