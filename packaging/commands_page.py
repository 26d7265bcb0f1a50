"""Prints docs/reference/commands.md from the commands themselves, so that the page cannot say anything else.

Called by script/generate.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import click

from appliance.cli.main import COMMANDS, cli

LEAD: Final = """\
# Commands

This reference of the command line (CLI) lists every command, as `raftberry COMMAND --help` does.
`script/generate` makes it, so don't edit it here.

A *glob* is a pattern for names: `*` matches any text, `?` one character, and `[abc]` one of these. Put it in quotes, as
in `'kitchen*'`. A *duration* is a number with a unit, such as `30s`, `10m`, `8h` or `90d`.

A command that sets something keeps each stored option that you omit. A repeatable option that you give replaces
its list, except `--add-topic` and `--except`, which add to theirs. `--reset OPTION` undoes one option. With `--reset
all`, only the given options hold. A command that cannot read the stored setting changes nothing. Rights are replaced
whole: those of a token, the filters of an MQTT user, and `--anonymous`. So is a key by `kv put`.

Exit status: 0 ok, 1 error, 2 usage, 3 no quorum or no node reachable, 4 not found, 5 conflict.
"""

CONNECTION_OPTIONS: Final = ("--endpoint", "--timeout", "--token", "--ca")

Record = tuple[str, str]
"""An option as it is typed, and its help."""


Entry = tuple[str, str, list[Record], bool]
"""A command's path, text and options, and whether it runs without a subcommand."""


def main() -> None:
    """Print the page."""
    with click.Context(cli, info_name="raftberry") as context:
        found = [one for name in COMMANDS for one in walk(cli, name, name, context)]
    # `status` has all common options.
    of_status = next(records for path, _, records, _ in found if path == "status")
    connection = [record for record in of_status if any(name in record[0] for name in CONNECTION_OPTIONS)]
    output = [record for record in of_status if "--output" in record[0]]
    print(LEAD)
    print("## Common options\n")
    print(f"Every command takes these options, except {lacking(found, connection)}.\n")
    print("\n".join(table(connection)))
    print(f"Every command takes this one, except {lacking(found, output)}.\n")
    print("\n".join(table(output)))
    for path, text, records, _ in found:
        print(f"{'##' if ' ' not in path else '###'} {path}\n")
        print(text)
        for line in table([record for record in records if record not in (*connection, *output)]):
            print(line)


def lacking(commands: list[Entry], options: list[Record]) -> str:
    """Name the commands that do not take these options. A group that only holds other commands does not count."""
    return ", ".join(
        f"`{path}`"
        for path, _, records, is_runnable in commands
        if is_runnable and not set(options) <= set(records)
    )


def walk(group: click.Group, name: str, path: str, parent: click.Context) -> Iterator[Entry]:
    """Yield the entry of a command, then those of the commands below it."""
    command = group.get_command(parent, name)
    assert command is not None
    with click.Context(command, info_name=name, parent=parent) as context:
        records = [parameter.get_help_record(context) for parameter in command.get_params(context)]
        options = [
            (one[0], " ".join(one[1].split())) for one in records if one and one[1] and "--help" not in one[0]
        ]
        usage = " ".join(piece for piece in command.collect_usage_pieces(context) if piece != "[OPTIONS]")
        is_runnable = not isinstance(command, click.Group) or command.invoke_without_command
        yield path, "\n".join(describe(usage, command.help or "")), options, is_runnable
        if isinstance(command, click.Group):
            for child in command.list_commands(context):
                yield from walk(command, child, f"{path} {child}", context)


def describe(usage: str, text: str) -> Iterator[str]:
    """Describe a command's arguments and help. Paragraphs with click's backspace mark are examples."""
    if usage:
        yield f"`{usage}`\n"
    for paragraph in text.strip().split("\n\n"):
        if "\b" in paragraph:
            lines = [line.strip().removeprefix("Example: ") for line in paragraph.splitlines()[1:]]
            yield from (f"    {line}" for line in lines if line != "Examples:")
            yield ""
        elif paragraph:
            yield f"{escape(' '.join(paragraph.split()))}\n"


def table(records: list[Record]) -> Iterator[str]:
    """Build a table with a row for each option."""
    if records:
        yield "| option | |\n|---|---|"
        yield from (f"| {escape('`' + typed + '`')} | {escape(text)} |" for typed, text in records)
        yield ""


def escape(text: str) -> str:
    """Escape text for Markdown. Code between backticks is left unchanged."""
    parts = text.replace("|", "\\|").split("`")
    parts[::2] = [part.replace("*", "\\*").replace("<", "\\<") for part in parts[::2]]
    return "`".join(parts)


if __name__ == "__main__":
    main()
