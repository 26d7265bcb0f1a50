"""The program needs no module that the recipe of the executable leaves out."""

from __future__ import annotations

import ast
import inspect
import re
from pathlib import Path

import numpy as np
import pytest

ROOT = Path(__file__).resolve().parents[2]
IMPORT = re.compile(r"^\s*(?:import|from) ([\w.]+)", re.MULTILINE)
OF_NUMPY = re.compile(r"\bnp\.(\w+)")
DOCSTRING = re.compile(r'""".*?"""', re.DOTALL)


def left_out() -> list[str]:
    recipe = (ROOT / "packaging/pyinstaller/raftberry.spec").read_text()
    (names,) = re.findall(r"^UNNEEDED = (\[.*?\])", recipe, re.MULTILINE | re.DOTALL)
    return ast.literal_eval(names)


def modules_needed(source: str) -> set[str]:
    """Return the imports of a source, and the parts of numpy that it or numpy's functions load when first used."""
    parts = set(OF_NUMPY.findall(source))
    functions = [inspect.unwrap(vars(np)[name]) for name in parts if name in vars(np)]
    for file in {inspect.getfile(one) for one in functions if inspect.isfunction(one)}:
        parts.update(OF_NUMPY.findall(DOCSTRING.sub("", Path(file).read_text())))
    return {*IMPORT.findall(source), *(f"numpy.{name}" for name in parts)}


@pytest.mark.parametrize(
    ("source", "module"),
    [("    import sqlite3", "sqlite3"), ("np.random.rand()", "numpy.random"), ("np.unique(a)", "numpy.ma")],
)
def test_a_needed_module_is_recognised(source: str, module: str) -> None:
    assert module in modules_needed(source)


@pytest.mark.slow
def test_the_program_needs_no_module_that_is_left_out() -> None:
    source = "\n".join(file.read_text() for file in (ROOT / "appliance").rglob("*.py"))
    missing = tuple(f"{name}." for name in left_out())
    assert [name for name in modules_needed(source) if f"{name}.".startswith(missing)] == []
