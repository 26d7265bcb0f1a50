"""The advice of a command when its node has no majority."""

from __future__ import annotations

from importlib import import_module
from unittest.mock import MagicMock

import pytest
from click.testing import CliRunner

from appliance.errors import NoLeader
from raftberry_grpc.connection import Connection


def test_a_read_without_a_majority_names_the_local_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    commands = import_module("appliance.cli.data.series")
    monkeypatch.setattr(Connection, "collect", MagicMock(side_effect=NoLeader("no leader")))
    error = CliRunner().invoke(commands.series, []).exception
    assert isinstance(error, NoLeader)
    assert str(error).count("--consistency local") == 1
