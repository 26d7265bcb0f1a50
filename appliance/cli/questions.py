"""Questions to the user: before data is deleted, and for a password."""

from __future__ import annotations

import os
import sys
from typing import Final

import click

LINE_BYTES_MAX: Final = 4_096


def is_at_terminal() -> bool:
    """Return whether a person types and reads: standard input and output are both terminals."""
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stdout))


def confirm(question: str) -> None:
    """Return after a yes. Raises Abort after a no, and UsageError if there is no terminal to answer on."""
    click.echo(f"{question} [y/N]: ", nl=False, err=True)
    response = sys.stdin.readline() if sys.stdin else ""
    if not response:
        click.echo(err=True)
        raise click.UsageError(
            "Standard input is closed, so nobody can answer. Nothing was changed: give --yes."
        )
    if response.strip().lower() not in ("y", "yes"):
        raise click.Abort


def confirm_at_terminal(question: str, *, yes: bool) -> None:
    """Ask a person, unless they gave --yes. A script goes on without a question, and has the warning in its log."""
    if not yes and is_at_terminal():
        confirm(question)


def ask_password(prompt: str) -> bytes:
    """Return what the user types unseen, or the first line of standard input if that is no terminal."""
    if sys.stdin is None:
        return b""
    if not sys.stdin.isatty():
        return sys.stdin.buffer.readline(LINE_BYTES_MAX).rstrip(b"\r\n")
    return os.fsencode(click.prompt(prompt, default="", show_default=False, hide_input=True, err=True))
