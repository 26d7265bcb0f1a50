"""A name in a suggested command reaches the program unchanged, through a real shell."""

from __future__ import annotations

import ast
import re
import subprocess
from pathlib import Path

import click
import pytest

import appliance
from appliance.util.shell import shell_command

NAMES = [
    "hall",
    "anna's-$(id>ran)",
    "a`id>ran`'\\!b",
    "--yes",
    "-5",
    "a b;c",
    "*",
    "~",
    "Küche",
    "a\n\u202eb",
    "",
]

# A command or a flag, and then a value that is neither quoted nor a numeric id.
UNQUOTED = re.compile(
    r"(?:sudo|(?:^|[`(]|: )raftberry(?= [a-z])(?! shared)|own_command\S*\}) [\w '\"/-]*\{(?!shell_word|[\w.]*[._]id\})"
)


@pytest.mark.parametrize("name", NAMES)
def test_a_name_stays_one_argument_and_one_value(name: str, tmp_path: Path) -> None:
    line = shell_command(r"printf '%s\0'", name, options=["--to", name])
    printed = subprocess.run(["bash", "-c", line], cwd=tmp_path, capture_output=True, check=True).stdout
    command = click.Command("set", params=[click.Argument(["name"]), click.Option(["--to"])])
    assert command.make_context("set", printed.decode().split("\0")[:-1]).params == {"name": name, "to": name}
    assert not list(tmp_path.iterdir())
    assert line.isprintable()
    assert "`" not in line


def test_a_plain_command_looks_as_in_the_manual() -> None:
    line = shell_command("raftberry series delete", "hall", "*", options=["--yes"])
    assert line == "raftberry series delete hall '*' --yes"


@pytest.mark.slow
def test_no_message_puts_a_value_into_a_command_by_itself() -> None:
    found = []
    for path in Path(appliance.__file__).parent.rglob("*.py"):
        source = path.read_text()
        if re.search(r"sudo |raftberry [a-z]|own_command", source):
            texts = (_template(one) for one in ast.walk(ast.parse(source)) if isinstance(one, ast.JoinedStr))
            found += [f"{path.name}: {text}" for text in texts if UNQUOTED.search(text)]
    assert not found, "use shell_command"


def _template(text: ast.JoinedStr) -> str:
    return "".join(
        str(one.value) if isinstance(one, ast.Constant) else ast.unparse(one) for one in text.values
    )
