"""Which data directories are given up before a start, and which keep their data."""

from __future__ import annotations

import errno
import itertools
import os
from pathlib import Path
from unittest.mock import patch

import pytest

from appliance import features
from appliance.config.load import Config, load
from appliance.daemon.founding.preparing import give_up_if_expendable, secret_authority, take_secret
from appliance.daemon.founding.unused import shows_use
from appliance.errors import ConfigurationError
from appliance.ingest.wired import carried
from appliance.model import ClusterId, HardState, MachineId, Member, MemberId
from appliance.security.cluster_secret import create_secret
from appliance.security.keyring import Keyring
from appliance.state.membership import AddLearner, RemoveMember
from appliance.state.operations import delete_key, put_key, raise_feature_level
from appliance.storage.batch import Append, SetHardState, TrimTo
from appliance.storage.directory import DataDirectory
from appliance.storage.identity import stored_name
from raftberry.internal.v1.command_pb2 import Operation
from tests.memory_node import MemoryNode, memory_node
from tests.state.fakes import Cluster, write

ME = Member(MemberId(1), "node-1", 1, "node-1:7441")
OTHER = Member(MemberId(2), "node-2", 2, "b:1")
USES = {
    "a token": [Operation(create_token={"name": "a", "hash": bytes(32)})],
    "a revoked token": [
        Operation(create_token={"name": "a", "hash": bytes(32)}),
        Operation(revoke_token={"name": "a"}),
    ],
    "a deleted key": [put_key("a", b""), delete_key("a")],
    "a policy": [Operation(set_policy={"policy": {"sensor": "*", "metric": "*", "keep_nano": 10**17}})],
    "a setting that was taken back": [
        Operation(change_settings={"set_discovery_prefix": one}) for one in ("a", "")
    ],
}


def configured(folder: Path, *, has_files: bool = True) -> Config:
    flags = {"node.name": ME.name, "storage.data": str(folder / "data")}
    if has_files:
        folder.mkdir(exist_ok=True)
        (folder / "secret").write_text(create_secret())
        (folder / "secret").chmod(0o600)
        flags |= {
            "cluster.secret_file": str(folder / "secret"),
            "cluster.initial_members": "node-1=a:1,node-2=b:1",
        }
    return load(path=None, environment={}, flags=flags, directory=folder)


def opened(config: Config) -> DataDirectory:
    return DataDirectory.open(
        config.data, name=ME.name, machine_id=MachineId("pi"), founders=[ME.name], draw_member_id=lambda: 1
    )


def store(node: MemoryNode, config: Config) -> None:
    """Make a data directory with the log of a node in memory."""
    with opened(config) as directory:
        directory.set_cluster(ClusterId(7), [ME])
        entries = tuple(node.core.log.read(2, 1_000))
        directory.journal.commit(
            [SetHardState(HardState(term=entries[-1][2], vote=ME.member_id)), Append(entries)]
        )
    Keyring(config.data).found(ClusterId(7))


def is_kept(config: Config, machine: str = "pi") -> bool:
    give_up_if_expendable(config, MachineId(machine))
    return bool(stored_name(config.data))


@pytest.mark.parametrize(
    ("has_files", "machine", "stays"), [(False, "pi", True), (False, "clone", False), (True, "pi", False)]
)
async def test_an_unused_node_starts_anew_for_the_files_or_on_another_machine(
    tmp_path: Path, has_files: bool, machine: str, stays: bool
) -> None:
    config = configured(tmp_path, has_files=has_files)
    async with memory_node() as node:
        store(node, config)
    assert is_kept(config, machine) == stays


def test_a_node_with_only_wired_readings_is_still_unused_after_an_upgrade() -> None:
    node = Cluster(level=features.V0_9)
    node.commit(write([1], [1.0], sensor="wired/28-000000000001", metric="temperature"))
    assert not shows_use(node.state)
    node.commit(raise_feature_level(features.LEVEL))
    assert not shows_use(node.state)


@pytest.mark.parametrize("use", [*USES, "a reading", "a former peer"])
async def test_a_used_node_keeps_its_data_and_its_ca_and_says_what_to_type(tmp_path: Path, use: str) -> None:
    config = configured(tmp_path)
    async with memory_node() as node:
        for operation in USES.get(use, ()):
            await node.commit(operation)
        if use == "a reading":
            await node.store("hall", "temperature", {1: 20.0})
        if use == "a former peer":
            for change in (AddLearner(MemberId(2), "b", "b:1"), RemoveMember(MemberId(2))):
                await node.change_members(change, deadline_ns=None)
        store(node, config)
    assert is_kept(config)
    assert is_kept(config, "clone")
    with opened(config) as directory:
        (problem,) = take_secret(config, directory.identity)
    assert "raftberry restore FILE" in problem.text
    assert Keyring(config.data).authority.is_of(ClusterId(7))


async def test_a_use_that_only_the_first_entry_after_a_trim_shows_is_found(tmp_path: Path) -> None:
    config = configured(tmp_path)
    create, revoke = USES["a revoked token"]
    async with memory_node() as node:
        await node.commit(create)
        position = await node.checkpoint()
        with node.core.store.snapshot() as checkpoint:
            records = list(checkpoint.records())
        await node.commit(revoke)
        assert node.core.log.last_index == position.index + 1
        store(node, config)
    with opened(config) as directory:
        installer = directory.store.begin_install(position)
        installer.add(records)
        directory.replace_store(installer.finish())
        directory.journal.commit([TrimTo(position.index, position.term)])
    assert is_kept(config)


def flip_a_bit_of_the_last_entry(node: MemoryNode, config: Config) -> None:
    entry, _, _ = node.core.log.read(node.core.log.last_index)[0]
    file = config.data / "journal/data.mdb"
    content = file.read_bytes()
    assert entry in content
    file.write_bytes(content.replace(entry, entry[:-1] + bytes([entry[-1] ^ 1])))


async def test_a_node_with_damaged_data_is_not_unused(tmp_path: Path) -> None:
    """What cannot be read may be a token or a reading."""
    config = configured(tmp_path)
    async with memory_node() as node:
        store(node, config)
        flip_a_bit_of_the_last_entry(node, config)
    assert is_kept(config)
    assert is_kept(config, "clone")


@pytest.mark.parametrize("marker", ["QUARANTINED", "DIVERGED", "REMOVED"])
async def test_a_node_that_has_stepped_aside_is_not_unused(tmp_path: Path, marker: str) -> None:
    config = configured(tmp_path)
    async with memory_node() as node:
        store(node, config)
    (config.data / marker).write_text("why\n")
    assert is_kept(config)
    assert is_kept(config, "clone")


async def test_nothing_is_given_up_for_a_secret_that_cannot_be_used(tmp_path: Path) -> None:
    config = configured(tmp_path)
    async with memory_node() as node:
        store(node, config)
    (tmp_path / "secret").chmod(0o644)
    with pytest.raises(ConfigurationError, match="everybody"):
        is_kept(config)
    assert stored_name(config.data)


async def test_a_member_starts_with_its_ca_and_a_problem_if_the_secret_cannot_be_used(tmp_path: Path) -> None:
    config = configured(tmp_path)
    async with memory_node() as node:
        store(node, config)
    (tmp_path / "secret").unlink()
    with opened(config) as directory:
        (problem,) = take_secret(config, directory.identity)
    assert "continues with the CA that it has" in problem.text
    assert Keyring(config.data).authority.is_of(ClusterId(7))


@pytest.mark.parametrize("is_alone", [True, False])
def test_only_a_cluster_of_one_without_a_ca_takes_that_of_the_secret(tmp_path: Path, is_alone: bool) -> None:
    """The other members of a larger one would not trust it."""
    config = configured(tmp_path)
    with opened(config) as directory:
        directory.set_cluster(ClusterId(7), [ME] if is_alone else [ME, OTHER])
        problems = take_secret(config, directory.identity)
    authority = Keyring(config.data).authority
    if is_alone:
        assert (authority.pem, problems) == (secret_authority(config).pem, [])
    else:
        assert (authority, len(problems)) == (None, 1)


def test_a_member_of_two_with_the_secrets_ca_awaits_no_founding(tmp_path: Path) -> None:
    config = configured(tmp_path)
    with DataDirectory.open(
        config.data, name=ME.name, machine_id=MachineId("pi"), founders=[], draw_member_id=lambda: 1
    ) as directory:
        directory.set_cluster(ClusterId(7), [ME, OTHER])
        Keyring(config.data).set_authority(secret_authority(config))
        assert take_secret(config, directory.identity) == []


@pytest.mark.parametrize(
    ("proposed", "machine", "stays"), [([], "pi", False), ([ME], "pi", True), ([ME], "clone", False)]
)
def test_a_blank_node_keeps_only_an_id_that_it_has_proposed_on_this_machine(
    tmp_path: Path, proposed: list[Member], machine: str, stays: bool
) -> None:
    config = configured(tmp_path)
    with opened(config) as directory:
        directory.remember_members(proposed, 1)
    assert is_kept(config, machine) == stays


@pytest.mark.slow
async def test_a_crash_at_any_sync_leaves_the_old_data_aside_and_the_wired_readings_ready(
    tmp_path: Path,
) -> None:
    def start(config: Config) -> None:
        give_up_if_expendable(config, MachineId("pi"))
        with opened(config) as directory:
            assert take_secret(config, directory.identity) == []

    async with memory_node() as node:
        await node.store("wired/28-000000000001", "temperature", {1: 20.0})
        for syncs in itertools.count():
            config = configured(tmp_path / str(syncs))
            store(node, config)
            try:
                with patch.object(os, "fsync", side_effect=[*[None] * syncs, SystemExit]):
                    start(config)
                break
            except SystemExit:
                start(config)
            (file,) = carried.files_in(config.data)
            with file.open("rb") as saved:
                assert [list(one.value) for one in carried.records(saved)] == [[20.0]]
            with DataDirectory.open_as_found(*config.data.glob("unused.*")) as aside:
                assert aside.identity.cluster_id == 7
    assert syncs > 10


async def test_data_is_set_aside_on_an_overlay_which_renames_no_directory(tmp_path: Path) -> None:
    def rename(source: Path, target: Path) -> None:
        if source.is_dir():
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        os.rename(source, target)

    config = configured(tmp_path)
    async with memory_node() as node:
        store(node, config)
    assert not is_kept(config)
    with patch.object(Path, "rename", rename):
        opened(config).close()
    with DataDirectory.open_as_found(*config.data.glob("unused.*")) as aside:
        assert aside.journal.read(2, count_max=1, bytes_max=1_000)
