"""Runs a load by its name: `python -m benchmarks [NAME] [ARGS...]`. script/benchmark calls it."""

from __future__ import annotations

import ast
import os
import sys
from pathlib import Path
from typing import Final

LOADS: Final = Path(__file__).with_name("loads")
DEFAULT: Final = "compare"


def summaries() -> dict[str, str]:
    """Return the first line of each load that can be run. None is imported, because some need generated code."""
    sources = {path.stem: path.read_text("utf-8") for path in sorted(LOADS.glob("*.py"))}
    return {
        name: (ast.get_docstring(ast.parse(source)) or "").partition("\n")[0]
        for name, source in sources.items()
        if '\nif __name__ == "__main__":' in source
    }


def main(arguments: list[str]) -> int:
    loads = summaries()
    if arguments == ["--list"]:
        width = max(map(len, loads))
        print("\n".join(f"{name:{width}}  {summary}" for name, summary in loads.items()))
        return 0
    is_named = bool(arguments) and not arguments[0].startswith("-")
    name, *rest = arguments if is_named else [DEFAULT, *arguments]
    if name not in loads:
        print(f"script/benchmark: {name} is none of {', '.join(loads)}", file=sys.stderr)
        return 2
    return os.execv(sys.executable, [sys.executable, "-m", f"benchmarks.loads.{name}", *rest])


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
