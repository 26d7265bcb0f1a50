"""`raftberry doctor --bundle` leaves out every secret, even where the node's journal contains all of them."""

from __future__ import annotations

import os
import tarfile
from pathlib import Path

from tests.process.support.nodes import Command, Node

JOURNAL = "2026-11-27T00:00:00+0000 pi-1 raftberry[93]: "


def test_no_secret_of_the_node_is_in_a_support_bundle(secured_node: Node, tmp_path: Path) -> None:
    node = secured_node
    invite = node.invite()
    token = node.token("greenhouse", "--write", "*")
    keys = [path.read_text() for path in sorted((node.data / "security").glob("*.pem"))]
    assert sum("PRIVATE KEY" in text for text in keys) == 2, "the CA's and the node's"
    said = [
        f"join pi-1 {invite}",
        f"authorization: Bearer {token}",
        f"token={token}",
        *"\n".join(keys).splitlines(),
    ]
    # The journal also begins in the middle of a key.
    said = [*keys[0].splitlines()[1:], *said, "the last line"]
    journal = "\n".join(JOURNAL + line for line in said)
    parts = bundle_of(tmp_path, node.socket, node.data, journal, token)
    names = {name.removeprefix("raftberry-support/") for name in parts}
    of_the_node = {"configuration.toml", "log.txt", "status.json", "members.json"}
    assert names == {"findings.json", "machine.txt", "mounts.txt", *of_the_node}
    assert "the last line" in parts["raftberry-support/log.txt"]
    assert f"data = '{node.data}'" in parts["raftberry-support/configuration.toml"]
    everything = "\n".join(parts.values())
    assert "[removed]" in everything
    secret_lines = [line for text in keys for line in text.splitlines() if len(line) == 64]
    assert len(secret_lines) > 4
    for secret in (token, token[5:], invite, invite[5:], *secret_lines, "PRIVATE KEY"):
        assert secret not in everything, f"{secret[:12]}... is in the bundle"


def bundle_of(folder: Path, socket: str, data: Path, journal: str, token: str) -> dict[str, str]:
    """Make a bundle and return its files by name. The journalctl that the command finds prints `journal`."""
    (folder / "journal").write_text(journal)
    tool = folder / "bin" / "journalctl"
    tool.parent.mkdir()
    tool.write_text(f"#!/bin/sh\nexec cat '{folder}/journal'\n")
    tool.chmod(0o755)
    settings = {"PATH": f"{tool.parent}:{os.environ['PATH']}", "RAFTBERRY_TOKEN": token}
    words = ("doctor", "--data", str(data), "--bundle", str(folder / "support.tar.gz"), "--endpoint", socket)
    with Command(*words, settings=settings) as doctor:
        # The findings depend on this machine.
        assert doctor.wait(status=None).returncode in (0, 1)
    with tarfile.open(folder / "support.tar.gz") as archive:
        files = {entry.name: archive.extractfile(entry) for entry in archive.getmembers()}
        return {name: file.read().decode() for name, file in files.items() if file is not None}
