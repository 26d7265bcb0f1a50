"""The walk through docs/start/getting-started.md finds the page's commands, and notices output that differs."""

from __future__ import annotations

import pytest

from tests.system.house.page import GETTING_STARTED, first_program, is_as_shown, steps_of


def test_two_commands_on_each_pi_lead_to_the_alarm_and_every_command_is_typed() -> None:
    page = GETTING_STARTED.read_text("utf-8")
    steps = list(steps_of(page))
    assert [(command.host, command.text.split()[2]) for step in steps for command in step.commands] == [
        ("pi-1", "install"),
        ("pi-1", "login"),
        ("pi-2", "install"),
        ("pi-2", "join"),
        ("pi-3", "install"),
        ("pi-3", "join"),
    ]
    assert page.count(":~ $ ") == 6


def test_the_walk_finds_the_first_program_of_the_python_guide() -> None:
    make_token, program, run = first_program()
    assert make_token.text.startswith("sudo raftberry token create")
    assert "client.write(" in program
    assert (run.text.split()[-1], run.expected) == ("first.py", ("bar 3.1", "starts 7.0"))


@pytest.mark.parametrize(
    ("found", "expected", "is_same"),
    [
        (["token: rbt1_a-b", "index: 12"], ["token: rbt1_…", "index: 4"], True),
        (["one", "two", "last"], ["…", "last"], True),
        (["last", "an error"], ["…", "last"], False),
        (["other words"], ["words"], False),
        (["a warning"], [], False),
    ],
)
def test_figures_and_secrets_may_differ_and_words_may_not(
    found: list[str], expected: list[str], is_same: bool
) -> None:
    assert is_as_shown(found, expected) == is_same
