"""The walk through docs/getting-started.md checks each command's output, even where the page shows it only once."""

from __future__ import annotations

from tests.system.walk import PAGE, commands_of, plain, with_output


def test_output_that_the_page_shows_once_is_expected_of_each_machine_and_token() -> None:
    commands = list(with_output(commands_of(PAGE.read_text("utf-8"))))
    joins = [[plain(line) for line in one.expected] for one in commands if " join " in one.text]
    assert len(joins) == 2
    assert joins[0] == joins[1] != []
    first, second = (one.expected for one in commands if " token create " in one.text)
    assert first[0] == "name: greenhouse"
    assert second == ("name: display", *first[1:])


def test_no_output_is_expected_of_a_command_that_never_shows_any() -> None:
    commands = with_output(commands_of(PAGE.read_text("utf-8")))
    assert [one.expected for one in commands if " token ca " in one.text] == [()]
