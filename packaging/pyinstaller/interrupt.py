"""Runs when the frozen program starts: makes sure that one Ctrl-C interrupts it only once.

The terminal sends SIGINT to PyInstaller's bootloader and to the program below it, and the bootloader passes its own
on. The second signal would abort the cleanup after the first (`raftberry watch` then hung in gRPC). Code that
handles signals through asyncio, like the server, gets both without harm.
"""

import os
import signal
import sys
import time

SAME_S = 3.0
"""SIGINT within this time of the first is the same Ctrl-C: a loaded machine lets the bootloader pass it on late."""

_first: list[float] = []


def interrupt(number: int, frame: object, *, now_s: float | None = None) -> None:
    """Handle the first Ctrl-C as Python does. A second key press ends the program at once."""
    now_s = time.monotonic() if now_s is None else now_s
    if not _first:
        _first.append(now_s)
        raise KeyboardInterrupt
    if now_s - _first[0] > SAME_S:
        os._exit(128 + number)


if hasattr(sys, "_MEIPASS") and signal.getsignal(signal.SIGINT) is signal.default_int_handler:
    signal.signal(signal.SIGINT, interrupt)
