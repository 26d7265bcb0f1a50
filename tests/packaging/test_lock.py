"""The lock file agrees with pyproject.toml. `packaging/scripts/lock --renew` mends a failure of these tests."""

import re
import subprocess
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
PINS = {
    "run": PROJECT["project"]["dependencies"],
    "build": PROJECT["build-system"]["requires"],
    "freeze": PROJECT["dependency-groups"]["freeze"],
}


@pytest.mark.parametrize("group", PINS)
def test_a_group_was_made_from_todays_pins_and_has_only_versions_and_hashes(group):
    text = subprocess.check_output([ROOT / "packaging/scripts/lock", group], text=True)
    heading, made_from, *entries = text.replace("\\\n", "").splitlines()
    assert (heading, made_from.split()) == (f"## {group}", ["#", "from", *PINS[group]])
    assert set(PINS[group]) <= {entry.split()[0] for entry in entries}
    for entry in entries:
        assert re.fullmatch(r"[\w.-]+==[\w.]+( +--hash=sha256:[0-9a-f]{64})+", entry)
