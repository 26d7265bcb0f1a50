"""An owner types what a problem of `status` advises: the problem ends, and nothing is lost."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import httpx
import pytest

from tests.process.support.network import in_network
from tests.process.support.nodes import READY_TIMEOUT_S, Node, free_port, raftberry, wait_for
from tests.process.test_secret_join import follow, sensors


@pytest.fixture
def disk() -> Iterator[Path]:
    with TemporaryDirectory(dir="/dev/shm") as made:
        yield Path(made)


def await_backup(node: Node, disk: Path) -> Path:
    return wait_for("a backup", lambda: next(disk.glob(f"raftberry-{node.name}-*.backup"), None))


@pytest.mark.long
def test_a_member_takes_over_the_backups_of_a_removed_one(make_cluster, disk: Path) -> None:
    first, second = cluster = make_cluster(size=2, secured=True)
    cluster.form()
    second.command("auto-backup", "on", str(disk))
    earlier = await_backup(second, disk)
    first.command("members", "remove", "n2")
    first.command("write", "late", "bar", "1")
    follow(first, "auto-backup on", FOLDER=str(disk))
    assert "series: 1" in raftberry("restore", "--check", str(await_backup(first, disk))).stdout
    assert "no fresh backup" not in first.problems()
    assert earlier.exists()


@pytest.mark.long
def test_a_backup_gives_back_what_an_old_image_lacks(secured_node: Node, disk: Path, tmp_path: Path) -> None:
    node = secured_node
    node.command("write", "early", "bar", "1")
    node.terminate()
    image = shutil.copytree(node.data, tmp_path / "image", ignore=shutil.ignore_patterns("*.sock"))
    node.serve()
    # A start adds log entries too, and the backup must stay ahead of them.
    for _ in range(5):
        node.command("write", "late", "bar", "1")
    node.kill()
    node.settings["RAFTBERRY_BACKUP__FOLDER"] = str(disk)
    node.serve()
    await_backup(node, disk)
    node.kill()
    node.data = image
    node.serve()
    node.wait_problem(".ahead.backup")
    (ahead,) = disk.glob("*.ahead.backup")
    node.command("write", "since", "bar", "1")
    assert sensors(node) == {"early", "since"}
    follow(node, "import", "--yes", FILE=str(ahead))
    ahead.unlink()
    assert sensors(node) == {"early", "late", "since"}
    wait_for("the problem to end", lambda: ".ahead.backup" not in node.problems())


@pytest.mark.long
@in_network
def test_an_invite_opens_the_port_for_boards(tmp_path: Path) -> None:
    port = free_port()
    settings = {"RAFTBERRY_DEVICES__ADDRESS": f"0.0.0.0:{port}"}
    with (
        Node("n1", tmp_path / "n1", secured=True, settings=settings) as node,
        httpx.Client(base_url=f"http://127.0.0.1:{port}", trust_env=False, timeout=READY_TIMEOUT_S) as board,
    ):
        node.serve()
        node.command("write", "early", "bar", "1")
        with pytest.raises(httpx.ConnectError):
            board.get("/ping")
        follow(node, "invite", "--host", "127.0.0.1")
        assert "stays closed" not in node.problems()
        token = {"authorization": f"Token {node.token('balcony', '--write', 'balcony/*')}"}
        assert board.post("/write", content="stranger bar=1").status_code == 401
        assert board.post("/write", content="balcony bar=1", headers=token).status_code == 204
        assert sensors(node) == {"early", "balcony"}
