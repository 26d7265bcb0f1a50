"""`restore --check` accepts and refuses the same backups as `restore`."""

from __future__ import annotations

import io
from collections.abc import Callable
from pathlib import Path

import pytest

from appliance import features
from appliance.errors import CorruptData, Fatal, WrittenByNewer
from appliance.model import Position
from appliance.node.recovery.backup_check import check_backup
from appliance.node.recovery.backup_file import BackupReader, encode_backup
from appliance.node.recovery.restoring import restore
from appliance.state.layouts import FEATURES_KEY, encode_features
from appliance.storage.overlay import Overlay
from tests.archives import unpack
from tests.node.recovery.backups import GOLDEN, a_backup, a_header, a_node, a_state
from tests.state.fakes import Cluster
from tests.state.texts import write_texts
from tests.traced_memory import traced_memory

DATA = GOLDEN.parent
Records = dict[tuple[str, bytes], bytes]


def backup_of(records: Records, monkeypatch: pytest.MonkeyPatch) -> bytes:
    """Return a file with right checksums around any records."""
    monkeypatch.setattr("appliance.node.recovery.backup_file.backup_records", Overlay.records)
    header = a_header()
    header.index = 1 << 20
    return b"".join(encode_backup(header, Overlay(None, Position(header.index, 2), records, {})))


def records_of(data: bytes) -> Records:
    return {(table, key): value for table, key, value in reader_of(data).records()}


def small_records() -> Records:
    return records_of(a_backup(a_state()[1]))


def reader_of(data: bytes) -> BackupReader:
    return BackupReader(io.BytesIO(data))


def refusal(action: Callable[[], object]) -> type | None:
    try:
        action()
    except Fatal as error:
        return type(error)
    return None


def test_a_backup_of_a_later_feature_level_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    records = small_records() | {("meta", FEATURES_KEY): encode_features(features.LEVEL + 1)}

    with pytest.raises(WrittenByNewer, match=f"feature level {features.LEVEL + 1}, this version knows"):
        check_backup(reader_of(backup_of(records, monkeypatch)))


def test_the_last_text_of_each_series_is_needed(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Cluster()
    for time in range(0, 1200, 100):
        for sensor in "ab":
            node.commit(
                write_texts(node, [(time + one, f"{sensor}{time + one:1000}") for one in range(100)], sensor)
            )
        node.checkpoint()
    records = {(table, key): value for table, key, value in node.store.snapshot().records()}
    texts = [name for name in records if name[0] == "texts"]

    assert check_backup(reader_of(backup_of(records, monkeypatch)))["texts"] == len(texts) > 2
    del records[texts[-1]]
    with pytest.raises(CorruptData, match="a text of series 2 is missing"):
        check_backup(reader_of(backup_of(records, monkeypatch)))


@pytest.mark.slow
def test_check_and_restore_agree_on_missing_and_unknown_records(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    unpack(DATA / "stored-cb695de.tar.xz", tmp_path)
    records = records_of((tmp_path / "backup").read_bytes())
    refused = set()
    for table in sorted({table for table, _ in records}):
        last = max(name for name in records if name[0] == table)
        cases = {
            "missing": {name: value for name, value in records.items() if name[0] != table},
            "unknown": records | {last: b"\x7f" + records[last][1:]},
        }
        if table == "facts":
            # Without them it passes for a store of the first release, which its record `meta` denies.
            del cases["missing"]
        for case, changed in cases.items():
            data, place = backup_of(changed, monkeypatch), tmp_path / f"{table}-{case}"
            expected = refusal(lambda: restore(reader_of(data), place, a_node(), set_aside=None))  # noqa: B023
            assert refusal(lambda: check_backup(reader_of(data))) is expected, (table, case)  # noqa: B023
            if expected:
                refused.add(table)
    assert refused >= {"meta", "keys", "series", "facts", "alarms", "settings"}


@pytest.mark.slow
@pytest.mark.parametrize("archive", sorted(path.name for path in DATA.glob("stored-*.tar.xz")))
def test_the_backup_of_each_release_passes(tmp_path: Path, archive: str) -> None:
    unpack(DATA / archive, tmp_path)

    assert check_backup(reader_of((tmp_path / "backup").read_bytes()))["series"] > 0


@pytest.mark.parametrize("table", ["heads", "blocks", "late", "sheets", "texts", "summaries"])
def test_readings_are_not_kept_in_memory(monkeypatch: pytest.MonkeyPatch, table: str) -> None:
    records = small_records()
    records |= {(table, b"\xff" * 8 + bytes([number])): bytes(100_000) for number in range(200)}
    backup = reader_of(backup_of(records, monkeypatch))

    with traced_memory() as memory:
        assert check_backup(backup)[table] >= 200

    assert memory.peak_bytes < 10_000_000
