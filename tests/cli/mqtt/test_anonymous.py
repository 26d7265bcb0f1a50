"""`mqtt broker on` ends --anonymous, but locks no device out unasked."""

from __future__ import annotations

import pytest

from appliance.cli.mqtt import broker
from tests.scenarios.runner.playing import play
from tests.scenarios.runner.script import Step

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("is_local", "option", "is_kept"),
    [(False, "", True), (False, "--no-anonymous", False), (False, "--yes", False), (True, "", False)],
)
def test_devices_on_the_network_are_locked_out_only_with_consent(
    monkeypatch: pytest.MonkeyPatch, is_local: bool, option: str, is_kept: bool
) -> None:
    # The machine in memory has no network.
    monkeypatch.setattr(broker, "_is_local", lambda _: is_local)
    lines = [
        "mqtt hall/light 1",
        "given raftberry mqtt broker on --anonymous",
        f"$ raftberry mqtt broker on {option}",
        "$ raftberry mqtt broker -o json | jq .anonymous",
    ]
    steps = [Step(*line.partition(" ")[::2], number) for number, line in enumerate(lines)]
    (*_, changed, shown), _ = play(steps, restarts=False)
    assert ("[exit 2]" in changed, shown) == (is_kept, [str(is_kept).lower()])
