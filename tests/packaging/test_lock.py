"""The lock file agrees with pyproject.toml. `packaging/scripts/lock --renew` mends a failure of these tests."""

import re
import subprocess
import tomllib
from importlib import metadata
from pathlib import Path

import pytest
from packaging.requirements import Requirement

ROOT = Path(__file__).resolve().parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
PINS = {
    "run": PROJECT["project"]["dependencies"],
    "build": PROJECT["build-system"]["requires"],
    "freeze": PROJECT["dependency-groups"]["freeze"],
    "sbom": PROJECT["dependency-groups"]["sbom"],
    "test": [pin for extra in PROJECT["project"]["optional-dependencies"].values() for pin in extra],
}


@pytest.mark.parametrize("group", PINS)
def test_a_group_was_made_from_todays_pins_and_has_only_versions_and_hashes(group):
    text = subprocess.check_output([ROOT / "packaging/scripts/lock", group], text=True)
    heading, made_from, *entries = text.replace("\\\n", "").splitlines()
    assert (heading, made_from.split()) == (f"## {group}", ["#", "from", *PINS[group]])
    versions = dict(entry.split()[0].split("==") for entry in entries)
    for requirement in map(Requirement, PINS[group]):
        assert versions[requirement.name] in requirement.specifier
    hashes = "" if group == "test" else "( +--hash=sha256:[0-9a-f]{64})+"
    for entry in entries:
        assert re.fullmatch(rf"[\w.-]+==[\w.]+{hashes}", entry)


def test_only_libraries_whose_private_names_or_formats_we_use_are_pinned_to_the_tested_version():
    names = ("grpcio", "h11", "lmdb", "pcodec", "pysyncobj", "uvicorn", "zeroconf")
    assert {pin for pin in PINS["run"] if "==" in pin} == {
        f"{name}=={metadata.version(name)}" for name in names
    }


def test_the_build_tools_include_the_one_that_pysyncobj_needs():
    assert "\nsetuptools==" in subprocess.check_output([ROOT / "packaging/scripts/lock", "build"], text=True)
