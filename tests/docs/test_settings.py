"""A node accepts each configuration that the manual shows."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from appliance.config.load import SECTIONS, load
from tests.docs.pages import PAGES, ROOT, code_of

SETTING = re.compile(rf"""(?:{"|".join(SECTIONS)})\.\w+ = (?:".*"|true|false|\d+)""")
EXAMPLES = [
    pytest.param(code.text, id=page.stem)
    for page in PAGES
    if page.is_relative_to(ROOT / "docs")
    for code in code_of(page.read_text("utf-8"))
    if code.kind == "toml" or SETTING.fullmatch(code.text)
]


def load_text(text: str, folder: Path) -> None:
    file = folder / "raftberry.toml"
    file.write_text(text)
    load(path=file, environment={"RAFTBERRY_NODE__NAME": "pi-1"}, flags={})


@pytest.mark.parametrize("text", EXAMPLES)
def test_a_setting_on_a_page_is_accepted(text: str, tmp_path: Path) -> None:
    load_text(text, tmp_path)


def test_the_examples_in_the_installed_configuration_are_accepted_together(tmp_path: Path) -> None:
    text = (ROOT / "packaging/systemd/raftberry.toml").read_text()
    load_text(re.sub(r"(?m)^#(\w+ = )", r"\1", text), tmp_path)
