"""Prompts: confirmations before data is deleted, and passwords."""

from __future__ import annotations

import os
import sys
from typing import Final

import click

from appliance.util.marked_text import first_line

LINE_BYTES_MAX: Final = 4_096
"""The most bytes read as a password, so that a wrongly piped file does not fill memory."""

URL_BYTES_MAX: Final = 1 << 16
"""More than a node takes, so that a longer URL is refused and never cut."""


def is_at_terminal() -> bool:
    """Return whether the session is interactive: stdin and stdout are both terminals."""
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stdout))


def ask(question: str, *, instead: str | None) -> str:
    """Prompt on stderr and return the answer.

    If stdin is closed, UsageError suggests the flags `instead`. A command that has no such flags gets Abort.
    """
    click.echo(question, nl=False, err=True)
    response = sys.stdin.readline() if sys.stdin else ""
    if not response:
        click.echo(err=True)
        if instead is None:
            raise click.Abort
        raise click.UsageError(
            f"Standard input is closed, so nobody can answer. Nothing was changed: give {instead}."
        )
    return response.strip()


def confirm(question: str, *, instead: str | None = "--yes") -> None:
    """Ask a yes/no question, with no as the default. Raises Abort on no. For a closed stdin, see `ask`."""
    if ask(f"{question} [y/N]: ", instead=instead).lower() not in ("y", "yes"):
        raise click.Abort


def confirm_at_terminal(question: str, *, yes: bool) -> None:
    """Ask for confirmation only in an interactive session without --yes. Scripts go on unasked."""
    if not yes and is_at_terminal():
        confirm(question)


def ask_secret_url() -> str:
    """Prompt for a URL without echo, or read the first line of stdin if that is no terminal."""
    if sys.stdin is None or sys.stdin.isatty():
        return os.fsdecode(ask_password("URL")).strip()
    return os.fsdecode(first_line(sys.stdin.buffer, URL_BYTES_MAX)).strip()


def ask_password(prompt: str) -> bytes:
    """Prompt for a password without echo, or read the first line of stdin if that is no terminal."""
    if sys.stdin is None:
        return b""
    if not sys.stdin.isatty():
        return first_line(sys.stdin.buffer, LINE_BYTES_MAX)
    return os.fsencode(click.prompt(prompt, default="", show_default=False, hide_input=True, err=True))
