"""The programs of docs/programs, for the tests and for script/check sensors."""

from __future__ import annotations

from typing import Final

from tests.process.support.nodes import ROOT

PROGRAMS: Final = ROOT / "docs" / "programs"
READINGS: Final = 5
"""The number of readings that the board's program writes before it ends."""

WITH_TIMES: Final = """
import runpy, sys, raftberry_client as base
now, last = base.Clock.now, {}
def noted(clock):
    last["time_ns"], _ = made = now(clock)
    return made
base.Clock.now = noted
del sys.argv[0]
runpy.run_path(sys.argv[0], {"print": lambda value, flush: print(f"{last['time_ns']} {value}", flush=flush)})
"""
"""A program for `python -c`. It runs a sensor, and prints before each of its values the time that the SDK gave it."""


def program(name: str) -> str:
    """Read a file of docs/programs."""
    return (PROGRAMS / name).read_text("utf-8")


def board_program(first: str, second: str, token: str) -> str:
    """Return device.py with these two addresses and this token."""
    text = program("device.py").replace("rbt1_…", token)
    for number, address in enumerate((first, second), start=1):
        host, _, port = address.rpartition(":")
        text = text.replace(f'("pi-{number}.local", 8086)', f'("{host}", {port})')
    return text
