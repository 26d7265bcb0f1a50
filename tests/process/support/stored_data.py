"""What a release has stored opens in this version, directly or by a migration, and gives the answers that it gave.

`python -m tests.process.support.stored_data TREE EARLIER OLDEST [ARCHIVE]` lets the version in the source tree TREE
store data, and checks it. OLDEST is the tree of the oldest release that upgrades directly, and EARLIER that of the one
before. They migrate older data. script/check upgrade runs this. With ARCHIVE it only records the data, as
tests/data/stored-*.tar.xz have it for tests/process/test_stored_data.py.

An archive has a backup, the release's answers, and these data directories:

    young           killed before its first checkpoint
    killed          with a checkpoint, and as much again in its log
    stopped         the same after a clean stop
    migrated        `killed` after the later releases of that time have run on it, if an older release made it
    young-migrated  the same of `young`
    upgraded        from 0.9.0 on: begun by the release before, and killed with the raise in its log
"""

from __future__ import annotations

import hashlib
import json
import runpy
import shutil
import sys
import tarfile
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import grpc
import pytest

from appliance import features
from appliance.host.machine_id import machine_id
from appliance.state import StateMachine, StateOptions
from appliance.storage.batch import LOG_START
from appliance.storage.directory import DataDirectory
from appliance.storage.identity import decode_identity, encode_identity
from appliance.tsdb.format.segments import read_segments
from appliance.tsdb.options import SegmentSizes
from raftberry.v1 import key_value_pb2, key_value_pb2_grpc, reading_pb2, reading_pb2_grpc
from tests.archives import unpack
from tests.process.support.client import BySeries, all_readings, by_series, write_request
from tests.process.support.membership import add_member, restored
from tests.process.support.nodes import THIS_TREE, Cluster, Node, Program, raftberry
from tests.process.support.stored_content import (
    describe,
    describe_settings,
    numbered_list,
    write_blocks,
    write_content,
    write_settings,
)
from tests.process.support.stored_content_19 import check_holders, describe_19, write_content_19
from tests.process.support.stored_content_20 import (
    check_assignments_and_successors,
    describe_20,
    write_content_20,
)
from tests.process.support.upgrading import program_in
from tests.process.support.writers import FIRST_TIME

NAME: Final = "n1"
PARTS: Final = ("checkpointed", "logged")
"""The content is written twice. The second part is in the log only."""


def record(program: Program, releases: list[Program], folder: Path, archive: Path) -> None:
    """Let a release make the content of an archive. releases: the last ones, oldest first."""
    level = _level_of(program)
    later = [release for release in releases if _level_of(release) > level]
    kept = folder / "kept"
    answers = {"level": level}
    with Node(NAME, folder / "young" / NAME, program=program) as node:
        node.serve()
        _write_part(node, PARTS[0], level)
        answers["young"] = _answers_of(node, level)
        node.kill()
        _keep(node, kept / "young")
        if level < features.OLDEST:
            _migrate(node, later)
            _keep(node, kept / "young-migrated")
    with Node(NAME, folder / NAME, program=program, secured=True) as node:
        node.serve()
        node.invite()
        write_blocks(node)
        for part in PARTS:
            node.checkpoint()
            _write_part(node, part, level)
        answers["killed"] = answers["stopped"] = _answers_of(node, level)
        node.kill()
        _keep(node, kept / "killed")
        node.serve()
        raftberry("backup", str(kept / "backup"), "--endpoint", node.socket, program=program)
        assert node.terminate() == 0, node.log[-3000:]
        _keep(node, kept / "stopped")
    if level < features.OLDEST:
        with Node(NAME, shutil.copytree(kept / "killed", folder / "migrated" / NAME)) as node:
            _migrate(node, later)
            _keep(node, kept / "migrated")
    if level >= features.OLDEST:
        previous = [release for release in releases if _level_of(release) < level][-1]
        with Node(NAME, folder / "upgraded" / NAME, program=previous) as node:
            node.serve()
            _write_part(node, PARTS[0], _level_of(previous))
            assert node.terminate() == 0, node.log[-3000:]
            node.program = program
            node.serve()
            _write_part(node, PARTS[1], level)
            answers["upgraded"] = _answers_of(node, level)
            node.kill()
            _keep(node, kept / "upgraded")
    (kept / "answers.json").write_text(json.dumps(answers))
    with tarfile.open(archive, "w:xz") as packed:
        for path in sorted(kept.iterdir()):
            packed.add(path, path.name)


def _level_of(program: Program) -> int:
    return int(runpy.run_path(str(program.root / "appliance/features.py"))["LEVEL"])


def _write_part(node: Node, part: str, level: int) -> None:
    write_content(node, part)
    write_settings(node, part, level)
    if level >= features.V0_9:
        write_content_19(node, part)
    if level >= features.V0_10:
        write_content_20(node, part, is_first=part == PARTS[0])


def _answers_of(node: Node, level: int) -> dict[str, Any]:
    verified = node.verify()
    return {"index": verified.index, "hash": verified.hash.hex(), **_content_of(node, level)}


def _content_of(node: Node, level: int) -> dict[str, Any]:
    return {
        "lists": describe(node.channel),
        "readings": all_readings(node.channel, "*", "*"),
        "settings": describe_settings(node.channel, level),
        **(describe_19(node.channel) if level >= features.V0_9 else {}),
        **(describe_20(node.channel) if level >= features.V0_10 else {}),
    }


def _keep(node: Node, folder: Path) -> None:
    """Copy a node's data, without its private keys."""
    shutil.copytree(node.data, folder, ignore=shutil.ignore_patterns("security", "*.sock"))


def _migrate(node: Node, releases: list[Program]) -> None:
    """Do what a refusal asks for: run each release until the cluster has its level, and stop it cleanly."""
    for node.program in releases:
        node.serve()
        # The first write may precede the raise.
        for _ in range(2):
            key_value_pb2_grpc.KeyValueServiceStub(node.channel).Delete(
                key_value_pb2.DeleteRequest(key="nothing")
            )
        assert node.terminate() == 0, node.log[-3000:]


class Stored:
    """An unpacked archive. A check uses up the directory that it names, unless that is refused or salvaged."""

    def __init__(self, archive: Path, folder: Path, *, program: Program = THIS_TREE) -> None:
        """program: the version that opens, salvages and restores the data."""
        unpack(archive, folder)
        self._program = program
        self.folder = folder
        self._answers = json.loads((folder / "answers.json").read_text())
        self.level: int = self._answers["level"]
        for file in folder.glob("*/identity"):
            identity = decode_identity(file.read_bytes()).bound_to(machine_id())
            file.write_bytes(encode_identity(identity))

    @property
    def directories(self) -> list[str]:
        """The names of the data directories that the release has left."""
        return [name for name in ("young", "killed", "stopped", "upgraded") if name in self._answers]

    def is_refused(self, name: str) -> bool:
        """Return whether a directory needs a migration. A cluster of one that 0.8.0 has stopped replays nothing."""
        return self.level < (features.V0_8 if name == "stopped" else features.OLDEST)

    def answers(self, name: str) -> Any:
        return self._answers[{"migrated": "killed", "young-migrated": "young"}.get(name, name)]

    def check_content(self, node: Node, name: str) -> None:
        """Compare a running node's readings, keys and settings with those that the release had in a directory."""
        for kind, found in _content_of(node, self.level).items():
            assert found == self.answers(name)[kind], kind

    def _check_holders(self, node: Node, name: str) -> None:
        part = PARTS[1] if name == "upgraded" else PARTS[0]
        if self.level >= features.V0_9:
            check_holders(node, part)
        if self.level >= features.V0_10:
            check_assignments_and_successors(node, part)

    def check_hash(self, name: str) -> set[str]:
        """Replay the log of a killed directory, and compare the hash with the release's. Return the kinds in it."""
        kinds: set[str] = set()
        answers = self.answers(name)
        with _open(shutil.copytree(self.folder / name, self.folder / f"{name}-replayed")) as directory:
            with directory.store.snapshot() as reader:
                state = StateMachine.restore(reader, StateOptions())
            assert (state.position == LOG_START) is (name == "young")
            directory.journal.recover()
            count = answers["index"] - state.position.index
            assert count > 0, "a part is in the log only"
            for entry, index, term in directory.journal.read(
                state.position.index + 1, count_max=count, bytes_max=1 << 30
            ):
                if command := state.apply_entry(index, term, entry).command:
                    kinds.update(operation.WhichOneof("kind") for operation in command.operations)
            assert state.hash(directory.store.snapshot()).hex() == answers["hash"]
        return kinds

    def check_opens(self, name: str) -> None:
        with Node(NAME, self.folder / name, program=self._program) as node:
            node.serve()
            self.check_content(node, name)
            self._check_watch(node, name)
            if name in ("killed", "migrated"):
                self._check_merges(node)
            self._check_holders(node, name)

    def _check_watch(self, node: Node, name: str) -> None:
        """Replay the log to a watch. Only the entries up to the first write of an old level are gone."""
        stub = reading_pb2_grpc.ReadingServiceStub(node.channel)
        request = reading_pb2.WatchRequest(sensor="*/list", metric="*", after_index=LOG_START.index)
        first_level = self.level - 1 if name == "upgraded" else self.level
        if first_level < features.OLDEST:
            with pytest.raises(grpc.RpcError, match="the earliest index to resume behind"):
                next(stub.Watch(request, timeout=60))
            request.after_index = node.wait_status().earliest_index
        expected = all_readings(node.channel, "*/list", "*")
        seen: list[reading_pb2.Readings] = []
        with closing(iter(answer for answer in stub.Watch(request, timeout=60))) as answers:
            while by_series(seen) != expected:
                seen += next(answers).readings

    def check_refused(self, name: str) -> None:
        data = self.folder / name
        before = _digests(data)
        with Node(NAME, data) as node:
            node.start()
            # systemd starts a node again after any other status.
            assert node.wait_exit() == 2
            assert f"feature level {self.level}, whose rules this version lacks" in node.log
            assert "on all members until all are connected, and stop it cleanly" in node.log
        said = raftberry("backup", "--data", str(data), str(self.folder / "refused"), status=2).stderr
        assert f"--data {data} --salvage FILE" in said
        assert _digests(data) == before

    def check_salvage(self, name: str) -> None:
        data, file = self.folder / name, self.folder / f"{name}.backup"
        before = _digests(data)
        said = raftberry("backup", "--data", str(data), "--salvage", str(file), program=self._program).stderr
        assert "nothing is missing" in said, said
        assert _digests(data) == before
        with restored(file, self.folder / f"{name}-salvaged", NAME, program=self._program) as node:
            self.check_content(node, name)
            self._check_holders(node, name)

    def check_backup(self) -> None:
        with restored(self.folder / "backup", self.folder / "restored", NAME, program=self._program) as node:
            # Before the node has written a checkpoint of its own.
            node.kill()
            node.serve()
            self.check_content(node, "stopped")
            self._check_merges(node)
            self._check_holders(node, "stopped")

    def check_new_member(self, previous: Program, name: str = "migrated") -> None:
        """Add a member to a cluster with old data, while `previous` leads. Then upgrade the leader."""
        with Cluster(self.folder / "cluster", size=1, program=previous) as cluster:
            (leader,) = cluster.nodes
            shutil.copytree(self.folder / name, leader.data)
            leader.serve()
            new = add_member(cluster, leader, "n2", self.folder / "cluster" / "n2")
            new.wait_problem("its leader sends older data")
            assert leader.terminate() == 0
            leader.program = THIS_TREE
            leader.serve()
            if name == "stopped":
                # After a snapshot that has failed, a node waits for minutes.
                new.kill()
                new.start()
            cluster.wait_voters()
            cluster.wait_equal_state()
            assert "older data" not in new.problems()
            self.check_content(new, name)

    def _check_merges(self, node: Node) -> None:
        """Write on, and compare the node's answers after checkpoints, merges and a restart."""
        answers = self.answers("killed")
        expected = dict(answers["readings"])
        for name, readings in _write_until_merged(node).items():
            expected[name] = expected[name] | readings
        lists = describe(node.channel)
        assert all(lists[kind] == answers["lists"][kind] for kind in ("keys", "tokens", "policies"))
        assert node.terminate() == 0, node.log[-3000:]
        with _open(node.data) as directory, directory.store.snapshot() as reader:
            assert StateMachine.restore(reader, StateOptions()).feature_level == features.LEVEL
            assert any(segment.level for segment in read_segments(reader)), "nothing was merged"
        node.serve()
        for part in PARTS:
            assert reading_pb2_grpc.ReadingServiceStub(node.channel).Write(numbered_list(part)).duplicate
        assert describe(node.channel) == lists
        assert all_readings(node.channel, "*", "*") == expected


def _digests(data: Path) -> dict[Path, bytes]:
    return {
        path: hashlib.sha256(path.read_bytes()).digest() if path.is_file() else b""
        for path in data.rglob("*")
    }


def _open(data: Path) -> DataDirectory:
    return DataDirectory.open(data, name=NAME, machine_id=machine_id(), founders=(), draw_member_id=lambda: 1)


def _write_until_merged(node: Node) -> BySeries:
    """Write over old readings and behind them: enough for a block in two series, and few in the others."""
    stub = reading_pb2_grpc.ReadingServiceStub(node.channel)
    sent: list[reading_pb2.Readings] = []
    for number in range(SegmentSizes().segments_per_compaction + 4):
        times = range(FIRST_TIME + 40 * number, FIRST_TIME + 40 * (number + 1))
        requests = [write_request(*name, times, [number] * 40) for name in (("long", "t"), (PARTS[0], "odd"))]
        requests.append(reading_pb2.WriteRequest(readings=numbered_list(PARTS[number % 2]).readings))
        for one in requests[-1].readings:
            one.time_unix_nano[0] += number
            one.value[0] += 0.5
        for request in requests:
            stub.Write(request)
            sent += request.readings
        node.checkpoint()
    return by_series(sent)


def check_all(stored: Stored, previous: Program) -> None:
    stored.check_backup()
    print("the backup is restored whole", flush=True)
    for name in stored.directories:
        stored.check_salvage(name)
        if stored.is_refused(name):
            stored.check_refused(name)
            print(f"the {name} directory is refused unchanged, and salvaged whole", flush=True)
            continue
        if name != "stopped":
            stored.check_hash(name)
        stored.check_opens(name)
        print(f"the {name} directory opens whole, and is salvaged whole", flush=True)
    if stored.level == features.V0_8:
        stored.check_new_member(previous)
        print("a new member takes no old entries, and gets a snapshot after the upgrade", flush=True)
    if stored.level < features.OLDEST:
        for name in ("young-migrated", "migrated"):
            stored.check_opens(name)
        print("after the later releases have run, the directories open whole", flush=True)


def main() -> None:
    program, *releases = (program_in(Path(tree).resolve()) for tree in sys.argv[1:4])
    with tempfile.TemporaryDirectory(prefix="raftberry-stored-") as name:
        folder = Path(name)
        archive = Path(sys.argv[4]) if sys.argv[4:] else folder / "stored.tar.xz"
        record(program, releases, folder / "made", archive)
        if not sys.argv[4:]:
            check_all(Stored(archive, folder / "unpacked"), releases[-1])


if __name__ == "__main__":
    main()
