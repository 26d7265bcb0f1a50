"""mqtt client delete asks before it ends more than the one session that an id names."""

from __future__ import annotations

from unittest.mock import MagicMock

import pytest
from click.testing import CliRunner

from appliance.cli.mqtt import client
from appliance.rpc.methods import DELETE_MQTT_CLIENTS, LIST_MQTT_CLIENTS


@pytest.mark.parametrize(
    ("user_count", "options", "answer", "is_deleted"),
    [(1, [], "", True), (2, [], "n\n", False), (2, [], "y\n", True), (2, ["--yes"], "", True)],
)
def test_an_id_that_several_users_have_is_deleted_only_after_a_yes(
    user_count: int, options: list[str], answer: str, is_deleted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    called = []

    def call(method, _request, **_options):
        called.append(method)
        field = "matched_count" if method is LIST_MQTT_CLIENTS else "deleted_count"
        return method.response(**{field: user_count})

    connect = MagicMock()
    connect.return_value.__enter__.return_value.call = call
    monkeypatch.setattr(client, "connect", connect)
    result = CliRunner().invoke(client.delete, ["display", *options], input=answer)
    assert (DELETE_MQTT_CLIENTS in called, result.exit_code == 0) == (is_deleted, is_deleted)
