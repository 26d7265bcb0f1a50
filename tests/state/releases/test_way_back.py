"""The previous release reads whatever this version writes, so that an update can be undone.

A failure here means that a node which has gone back would refuse its data, or diverge. Do not change these figures to
mend it: a new level or format needs a way to hold it back (ARCHITECTURE.md). script/check upgrade runs that release.
"""

from __future__ import annotations

import hashlib
import json
import lzma
import re
from pathlib import Path

import msgspec
import pytest
from google.protobuf.descriptor import Descriptor

from appliance import __version__, features
from appliance.config.load import SECTIONS
from appliance.storage.store import TABLES
from raftberry.internal.v1.command_pb2 import Command
from tests.packaging.prerm import prerm
from tests.state.releases.histories import subjects_of
from tests.state.releases.record import check_lines
from tests.state.releases.recordings import FOLDER, recorded
from tests.state.releases.replay import replay_subject

ROOT = Path(__file__).resolve().parents[3]
PREVIOUS = "0.10.0"
LEVEL = 20

FORMATS = {
    "client_source _PACKED_VERSION": ["1"],
    "ingest MAGIC": ['b"RBWIRED\\x01"'],
    "node FORMAT": ["1"],
    "node MAGIC": ['b"RAFTBERRYBACKUP\\n"'],
    "node SPOOL_FORMAT": ["2"],
    "raftberry_grpc _VERSION": ["1"],
    "replication _FORMAT": ["1", "3", 'b"\\x01"'],
    "state COMMAND_FORMAT": ["1"],
    "state CONFIGURATION_FORMAT": ["1"],
    "state FORMAT": ['b"\\1"'],
    "storage FIRST_FORMAT": ["1"],
    "storage FORMAT": ["1"],
    "storage LMDB_FORMAT": ["1"],
    "storage RECORD_FORMAT": ["1"],
    "storage RING_FORMAT": ["2"],
    "tools VERSION": ["1"],
    "tsdb BLOCK_FORMAT": ["2"],
    "tsdb FORMAT": ["1"],
    "tsdb FORMAT_WITH_DEVIATIONS": ["2"],
    "tsdb FORMAT_WITH_LULLS": ["3"],
    "tsdb REASONS_FORMAT": ["2"],
    "tsdb TAIL_FORMAT": ["2"],
    "tsdb TEXT_FORMAT": ["2"],
    "tsdb _FORMAT_FROM_MQTT": ['b"\\3"'],
    "tsdb _FORMAT_WITH_ORIGINS": ['b"\\2"'],
    "tsdb _VERSION": ['b"\\x04\\x01"'],
}
"""The versions of the formats that the previous release knows, by package."""

FOREIGN = {
    "mqtt PAYLOAD_FORMAT", "peers TLS_VERSION", "storage _MAGIC", "tools SQLITE_MAGIC", "tools ZIP_MAGIC",
}  # fmt: skip
"""Constants with such a name that belong to the formats of others."""

_CONSTANT = re.compile(
    r"^(\w*(?:(?<!IN)FORMAT|VERSION|MAGIC)\w*)(?:: Final)? = (\d+|0x\w+|b\"[^\"]*\")$", re.MULTILINE
)


def format_versions() -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for top in (ROOT / "appliance", ROOT / "clients/python"):
        for path in top.glob("*/**/*.py"):
            package = path.relative_to(top).parts[0]
            for name, value in _CONSTANT.findall(path.read_text("utf-8")):
                found.setdefault(f"{package} {name}", []).append(value)
    return {name: sorted(values) for name, values in found.items() if name not in FOREIGN}


def names_in(message: Descriptor, seen: set[str]) -> set[str]:
    """Add the full names of all fields and enum values that a message can hold to `seen`, and return it."""
    for field in message.fields:
        if field.full_name not in seen:
            seen.add(field.full_name)
            if field.enum_type:
                seen.update(f"{field.enum_type.full_name}.{value.name}" for value in field.enum_type.values)
            if field.message_type:
                names_in(field.message_type, seen)
    return seen


def test_the_feature_level_is_that_of_the_previous_release() -> None:
    assert features.LEVEL == LEVEL


def test_a_cluster_of_the_release_before_the_previous_one_upgrades_directly() -> None:
    assert features.OLDEST == LEVEL - 1


@pytest.mark.parametrize(("release", "status"), [(PREVIOUS, 0), ("0.9.0", 1)])
def test_the_package_allows_no_older_release_than_the_previous_one(
    tmp_path: Path, release: str, status: int
) -> None:
    """script/install reads the same file."""
    since = (ROOT / "packaging/debian/format-since").read_text().strip()

    assert (
        prerm(tmp_path, version=__version__, format_since=since, arguments=("upgrade", release))[0] == status
    )


def test_no_shipped_file_sets_a_new_key_and_the_guide_says_to_remove_it() -> None:
    """The previous release does not start with a key that it does not know."""
    known = json.loads(lzma.decompress((ROOT / f"tests/data/surfaces/{PREVIOUS}.json.xz").read_bytes()))
    new_keys = [
        field.encode_name
        for section, kind in SECTIONS.items()
        for field in msgspec.structs.fields(kind)
        if [section, field.encode_name, "exists"] not in known
    ]
    shipped = [path for path in (*ROOT.glob("*.y*ml"), *ROOT.glob("packaging/**/*")) if path.is_file()]
    texts = {path: path.read_text("utf-8", "replace") for path in shipped if path.parent.name != "man"}

    for key in new_keys:
        setting = re.compile(rf"^[^#\n]*{key}\s*[=:]", re.MULTILINE | re.IGNORECASE)
        assert [path for path, text in texts.items() if setting.search(text)] == []
        assert f"`{key}`" in (ROOT / "docs/run/upgrade.md").read_text().partition("## Going back")[2]


def test_no_format_has_a_new_version() -> None:
    assert format_versions() == FORMATS


def test_the_store_has_no_new_table() -> None:
    assert len(TABLES) == 24


def test_an_entry_of_the_log_has_no_new_field() -> None:
    """The previous release would apply the entry without that field."""
    assert len(names_in(Command.DESCRIPTOR, set())) == 652


def test_the_results_of_apply_were_not_recorded_again() -> None:
    new_clusters = FOLDER / f"new-{LEVEL}.json.xz"
    others = sorted(set(FOLDER.glob(f"*-{LEVEL}.json.xz")) - {new_clusters})

    assert hashlib.sha256(b"".join(map(Path.read_bytes, others))).hexdigest()[:16] == "7e7cdd70b58f9949"
    assert hashlib.sha256(new_clusters.read_bytes()).hexdigest()[:16] == "452a8ad8d14df507"


@pytest.mark.parametrize("subject", subjects_of(LEVEL))
def test_apply_has_the_recorded_results(subject: str) -> None:
    """Replay the beginning of one history for each table. test_releases.py replays them all, to their ends."""
    history, lines = recorded(LEVEL, "subjects")[f"{subject}-0"]

    check_lines(replay_subject(history[:150]), lines[:150])
