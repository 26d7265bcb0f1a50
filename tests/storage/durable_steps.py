"""Takes each step that promises durability, and prints what a power cut after it would lose. See test_durability.py."""

from __future__ import annotations

import io
import json
import sys
import traceback
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

from appliance.daemon.joining import Intent, write_intent
from appliance.host.whole_file import sync_file, whole_file
from appliance.ingest.wired import carried
from appliance.limits import KIB, MIB
from appliance.model import ClusterId, HardState, MachineId, MemberId, Position
from appliance.mqtt.broker.server.certificate import BrokerCertificate
from appliance.node.recovery.backup_file import BackupReader, encode_backup
from appliance.node.recovery.restoring import NewNode, restore
from appliance.security.keyring import Keyring
from appliance.storage.batch import Append, SetHardState
from appliance.storage.directory import DataDirectory, discard, discarded_name, mark_diverged
from appliance.storage.files import remove
from appliance.storage.lmdb_environment import create_environment
from appliance.storage.lmdb_journal import LmdbJournal
from appliance.storage.spool_file import DiskSpoolFile
from appliance.storage.store import StoreBatch
from raftberry.internal.v1.backup_pb2 import BackupHeader
from tests.storage.synced_files import SyncedFiles


def open_directory(data: Path) -> DataDirectory:
    return DataDirectory.open(
        data, name="a", machine_id=MachineId("m"), founders=["a"], draw_member_id=lambda: 1
    )


def journal_and_store(root: Path) -> Iterator[str]:
    directory = open_directory(root / "new/data")
    yield "a first start"
    journal = directory.journal
    journal.begin_boot()
    yield "a boot"
    journal.commit([SetHardState(HardState(term=1, vote=MemberId(1)))])
    yield "a vote"
    journal.allow_ring()
    for index, where in enumerate(("the ring's creation", "a page of the ring"), start=2):
        journal.commit([Append(((b"entry", index, 1),))])
        yield where
    journal.drain_ring()
    yield "a drain"
    directory.store.commit(StoreBatch(Position(3, 1), puts=[("keys", b"k", b"v")]))
    yield "a checkpoint"
    installer = directory.store.begin_install(Position(9, 1))
    installer.add([("keys", b"k", b"w")])
    directory.replace_store(installer.finish())
    yield "the install of a snapshot"
    directory.close()
    discard(directory.path, keep_in=discarded_name(MemberId(2)))
    yield "a discard"
    open_directory(directory.path).close()
    yield "the start after a discard"


def large_pages(root: Path) -> Iterator[str]:
    create_environment(root / "journal", map_bytes=MIB, page_bytes=16 * KIB).close()
    yield "a new environment"
    LmdbJournal.open(root / "journal", map_bytes=MIB).close()
    yield "the copy to small pages"
    create_environment(root / "journal/renewed", map_bytes=MIB).close()
    (root / "journal/renewed/data.mdb").replace(root / "journal/data.mdb")
    LmdbJournal.open(root / "journal", map_bytes=MIB).begin_boot()
    yield "the start after a kill between a copy's rename and its sync"


def identity_and_markers(root: Path) -> Iterator[str]:
    with open_directory(root / "data") as directory:
        directory.set_cluster(ClusterId(7), ())
        yield "an identity"
        directory.quarantine("why")
        yield "a quarantine"
        directory.mark_removed("why")
        yield "a removal"
        mark_diverged(directory.path, "why")
        yield "a divergence"
        remove(directory.path / "DIVERGED")
        yield "the end of a marker"
        carried.save(directory, carried.path_of(directory.path, 2))
        yield "the wired readings of a join"
    write_intent(root / "data", Intent("host", 7441, "invite", 2, "", "", ""))
    yield "the intent to join"


def spool(root: Path) -> Iterator[str]:
    file = DiskSpoolFile(root)
    for offset, step in ((0, "a new spool"), (5, "a longer spool"), (2, "a spool's new end")):
        file.write(offset, b"frame")
        yield step
    file.delete()
    yield "a merged spool"


def keys(root: Path) -> Iterator[str]:
    keyring = Keyring(root)
    me = SimpleNamespace(cluster_id=ClusterId(7), member_id=MemberId(1), name="a")
    core = SimpleNamespace(me=me, state=SimpleNamespace(settings=SimpleNamespace(address="")))
    BrokerCertificate(keyring, lambda: ["a"], core).context()
    yield "the broker's own CA"
    keyring.found(me.cluster_id)
    yield "the cluster's CA"
    keyring.ensure(**vars(me), hosts=["a"])
    yield "a certificate"
    keyring.open_to_network("a")
    yield "an opening"


def backups(root: Path) -> Iterator[str]:
    with open_directory(root / "data") as directory, directory.store.snapshot() as reader:
        content = b"".join(encode_backup(BackupHeader(cluster_id=7, index=1), reader))
    with whole_file(root / "backup") as file:
        file.write(content)
        sync_file(file)
    yield "a backup or an export"
    node = NewNode("b", MachineId("m"), "b:7441", lambda: 9, ClusterId, lambda *_: "")
    restore(BackupReader(io.BytesIO(content)), root / "data", node, set_aside=discarded_name(MemberId(9)))
    yield "a restore"


def careless(root: Path) -> Iterator[str]:
    with whole_file(root / "changed") as file, whole_file(root / "removed"):
        file.write(b"old")
    (root / "changed").write_bytes(b"new")
    (root / "removed").rename(root / "renamed")
    yield "careless"


def main(folder: Path) -> None:
    callers: set[str] = set()
    losses = {}

    def note_callers() -> None:
        callers.update(f"{frame.f_code.co_filename}:{line}" for frame, line in traceback.walk_stack(None))

    for steps in (journal_and_store, large_pages, identity_and_markers, spool, keys, backups, careless):
        root = folder / steps.__name__
        root.mkdir()
        disk = SyncedFiles(root, note_callers)
        losses |= {step: disk.losses() for step in steps(root)}
    print(json.dumps({"losses": losses, "callers": sorted(callers)}))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
