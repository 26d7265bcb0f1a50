"""The type of an argument that names a file to write."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click


class OutputFile(click.Path):
    """A file to write. `-` is standard output with `allow_dash`, and becomes None. Otherwise it is refused."""

    def __init__(self, *, allow_dash: bool = False, writable: bool = False) -> None:
        super().__init__(dir_okay=False, writable=writable, allow_dash=allow_dash, path_type=Path)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        # It takes the text to tell `-` from `./-`, which are the same Path.
        if value != "-":
            return super().convert(value, param, ctx)
        if not self.allow_dash:
            self.fail("this cannot go to standard output: name a file.", param, ctx)
        return None
