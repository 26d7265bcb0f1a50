"""Commands say why they have found or done nothing."""

from __future__ import annotations

from importlib import import_module
from unittest.mock import MagicMock

import pytest
from click.testing import CliRunner

from appliance.errors import NoLeader
from appliance.rpc.methods import LIST_MQTT_USERS


@pytest.mark.parametrize(
    ("module", "command", "arguments", "hint"),
    [
        ("client", "delete", ["--search", "lamp", "-y"], "only by its ID"),
        ("retained", "list_retained", ["home/*"], "+ and #"),
        ("user", "set_user", ["m", "--publish", "tele/*"], "+ and #"),
        ("user", "set_user", ["m", "--subscribe", "tele/%u/#"], "+ and #"),
    ],
)
def test_a_selection_that_misses_gets_a_hint(
    module: str, command: str, arguments: list[str], hint: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def call(method, _request, **_options):
        return method.response(**({"users": [{"name": "m"}]} if method is LIST_MQTT_USERS else {}))

    commands = import_module(f"appliance.cli.mqtt.{module}")
    monkeypatch.setattr(commands, "connect", connect := MagicMock())
    connect.return_value.__enter__.return_value.call = call
    result = CliRunner().invoke(getattr(commands, command), arguments)
    assert (result.exit_code, hint in result.stderr) == (0, True)


def test_a_read_without_a_majority_names_the_local_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    commands = import_module("appliance.cli.data.series")
    monkeypatch.setattr(commands, "connect", MagicMock(side_effect=NoLeader("no leader")))
    error = CliRunner().invoke(commands.series, []).exception
    assert isinstance(error, NoLeader)
    assert str(error).count("--consistency local") == 1
