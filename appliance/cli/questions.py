"""Questions before data is deleted."""

from __future__ import annotations

import sys

import click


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
