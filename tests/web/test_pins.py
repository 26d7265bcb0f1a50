"""Series that a reader who is not the owner pins to Home: twelve at most."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.web.page_scripts import as_script, run_script

pytestmark = pytest.mark.slow

KEYS = [f"sensor-{number}\ntemperature" for number in range(13)]


def pins_after(folder: Path, steps: str, stored: str | None = None) -> object:
    """Return the pins, and whether Home is full, after these steps in a browser that holds `stored`."""
    script = f"""
      import {{ mayPin, pins, togglePin }} from "./pins.js";
      let stored = {as_script(stored)};
      const storage = {{ getItem: () => stored, setItem: (_, text) => (stored = text) }};
      Object.defineProperty(globalThis, "localStorage", {{ value: storage }});
      const keys = {as_script(KEYS)}.map((key) => ({{ sensor: key.split("\\n")[0], metric: "temperature" }}));
      const answer = () => {{
        {steps};
        return [pins(), !mayPin({{ sensor: "other", metric: "m" }})];
      }};
    """
    return run_script(folder, script)


def test_the_thirteenth_pin_is_not_taken(tmp_path: Path) -> None:
    assert pins_after(tmp_path, "keys.slice(0, 11).forEach(togglePin)") == [KEYS[:11], False]
    assert pins_after(tmp_path, "keys.forEach(togglePin)") == [KEYS[:12], True]


def test_an_unpinned_series_makes_room_for_another(tmp_path: Path) -> None:
    steps = "keys.forEach(togglePin); togglePin(keys[3]); togglePin(keys[12])"
    assert pins_after(tmp_path, steps) == [[*KEYS[:3], *KEYS[4:]], True]


def test_pins_that_another_program_stored_are_limited_and_checked(tmp_path: Path) -> None:
    assert pins_after(tmp_path, "", as_script(["no metric", *KEYS])) == [KEYS[:12], True]
    assert pins_after(tmp_path, "", "{") == [[], False]


def test_a_reader_cannot_change_a_pin_of_the_cluster(tmp_path: Path) -> None:
    assert pins_after(tmp_path, "togglePin({ ...keys[0], pinned: true })", as_script(KEYS[:1])) == [
        KEYS[:1],
        False,
    ]
