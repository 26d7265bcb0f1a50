"""The loads are listed and run by their names."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks.__main__ import main

ROOT = Path(__file__).resolve().parents[2]


def test_the_list_has_the_loads_that_can_be_run_and_not_their_parts(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["--list"]) == 0
    names = {line.split()[0] for line in capsys.readouterr().out.splitlines()}
    assert {"compare", "drill", "many_series"} <= names
    assert "gateways" not in names


def test_an_unknown_load_is_refused_with_the_known_ones(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["gateways"]) == 2
    error = capsys.readouterr().err
    assert "gateways is none of " in error
    assert " compare, " in error


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "option"),
    [pytest.param([], "--publish", marks=pytest.mark.long), (["many_series"], "--large-series")],
)
def test_a_load_gets_the_arguments_behind_its_name(words: list[str], option: str) -> None:
    command = [sys.executable, "-m", "benchmarks", *words, "--help"]
    assert option in subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
