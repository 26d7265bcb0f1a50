"""The help lists every command, and other words lead to commands that exist."""

from __future__ import annotations

import pytest

from appliance.cli.help import OTHER_WORDS, SECTIONS
from appliance.cli.main import COMMANDS
from tests.cli.conftest import Raftberry


def test_each_command_is_in_one_section() -> None:
    assert sorted(name for names in SECTIONS.values() for name in names) == sorted(COMMANDS)


def test_help_is_the_same_as_the_option_and_fits_80_columns(without_node: Raftberry) -> None:
    shown = without_node("help")
    assert shown == without_node("--help")
    assert max(map(len, shown.out.splitlines())) <= 80


@pytest.mark.slow
def test_help_explains_each_suggested_command(without_node: Raftberry) -> None:
    for command in {command for commands in OTHER_WORDS.values() for command in commands}:
        shown = without_node("help", *command.split())
        assert shown.out.startswith(f"Usage: raftberry {command} ")
        assert shown == without_node(*command.split(), "--help")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("retention", "policy set"),
        ("help retention", "policy set"),
        ("sensors", "series list"),
        ("delete shed --yes", "series delete"),
        ("Alerts", "alarm set"),
        ("snapshot save x.db", "backup"),
        ("endpoint health", "status"),
        ("ping", "status"),
    ],
)
def test_another_word_names_the_command_and_runs_nothing(
    without_node: Raftberry, typed: str, meant: str
) -> None:
    result = without_node(*typed.split())
    assert result.status == 2
    assert f"raftberry {meant} " in result.err


def test_kv_keys_leads_to_list(without_node: Raftberry) -> None:
    assert "Did you mean 'list'" in without_node("kv", "keys").err


@pytest.mark.parametrize(("typed", "meant"), [("logs", "journalctl -u"), ("stop", "systemctl stop")])
def test_words_for_the_service_lead_to_systemd(without_node: Raftberry, typed: str, meant: str) -> None:
    assert f"  sudo {meant} raftberry " in without_node(typed).err
