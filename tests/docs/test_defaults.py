"""The defaults that docs/reference/configuration.md and raftberry.toml(5) name are those of the program."""

from __future__ import annotations

import re
from pathlib import Path

import msgspec

from appliance.config.load import SECTIONS, load
from tests.docs.pages import ROOT

ROW = re.compile(r"^\| `(\w+)\.(\w+)`(?: \*)? \| (.*?) \|", re.MULTILINE)

IN_WORDS = {
    "node.name": "the host name",
    "client.socket": "/run/raftberry/raftberry.sock as a service",
    "peer.advertise": "its own address",
    "devices.address": "empty",
    "mqtt.url": "empty",
    "mqtt.ca": "those of the system",
    "mqtt.topics": "none",
    "backup.folder": "empty",
    "cluster.initial_members": "this node alone",
    "cluster.secret_file": "none",
    "web.url": "empty",
    "web.allow_origins": "none",
    "web.certificate_file": "empty",
    "web.key_file": "empty",
}
"""Keys without a fixed default value. The page describes their default in words."""


def test_every_default_on_the_page_matches_the_program(tmp_path: Path) -> None:
    rows = ROW.findall((ROOT / "docs/reference/configuration.md").read_text("utf-8"))
    wrong, in_words = {}, {}
    for section, key, text in rows:
        field = next(one for one in msgspec.structs.fields(SECTIONS[section]) if one.encode_name == key)
        default = getattr(SECTIONS[section](), field.name)
        if default in ("", (), [], {}):
            in_words[f"{section}.{key}"] = text
            continue
        typed = re.split("[,;]", text)[0]
        variable = f"RAFTBERRY_{section}__{key}".upper()
        config = load(path=None, environment={variable: typed}, flags={}, directory=tmp_path)
        if getattr(getattr(config, section), field.name) != default:
            wrong[f"{section}.{key}"] = text
    assert len(rows) == sum(len(msgspec.structs.fields(kind)) for kind in SECTIONS.values())
    assert wrong == {}
    assert in_words.keys() == IN_WORDS.keys()
    assert [key for key, text in in_words.items() if not text.startswith(IN_WORDS[key])] == []
