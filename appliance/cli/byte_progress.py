"""A progress bar for a step that works through many bytes."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count

import click

from appliance.limits import MIB
from appliance.util.units import format_mib


@contextmanager
def byte_progress(label: str, total_bytes: int | None) -> Iterator[Callable[[int], None]]:
    """Show a bar if stderr is a terminal, and yield a function that counts bytes. The total may be unknown."""
    done_bytes = 0
    with click.progressbar(
        # A bar without a length needs an iterable without one.
        count(),
        length=total_bytes,
        label=label,
        # Without a total, the bar would stay empty to the end.
        bar_template="%(label)s  %(info)s" if total_bytes is None else "%(label)s  [%(bar)s]  %(info)s",
        item_show_func=lambda _: format_mib(done_bytes),
        file=sys.stderr,
        hidden=not sys.stderr.isatty(),
        update_min_steps=MIB,
    ) as bar:

        def add(size_bytes: int) -> None:
            nonlocal done_bytes
            done_bytes += size_bytes
            bar.update(size_bytes)

        yield add
        if total_bytes is not None:
            # The total may have bytes that nobody counts, and the last step may be too small to be drawn.
            bar.update(max(total_bytes - bar.pos, MIB))
