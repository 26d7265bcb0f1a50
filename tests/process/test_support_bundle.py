"""The support bundle of `doctor` and of the dashboard has its parts, and leaves out every secret."""

from __future__ import annotations

import io
import json
import os
import tarfile
from contextlib import closing
from pathlib import Path

from appliance.security.cluster_secret import create_secret
from raftberry.v1 import auto_forward_pb2, auto_forward_pb2_grpc
from tests.process.support.logins import call, log_in, new_link, page_of, secret_of
from tests.process.support.nodes import Cluster, Command, Node, free_address, wait_for

JOURNAL = "2026-11-27T00:00:00+0000 pi-1 raftberry[93]: "
PARTS = {
    "alarm-history.json", "arrivals.json", "configuration.toml", "findings.json", "forwarding.json", "log.txt",
    "machine.txt", "members.json", "mounts.txt", "problems.txt", "sensors.json", "settings.sh", "status.json",
}  # fmt: skip


def test_no_secret_of_the_node_is_in_a_support_bundle(secured_node: Node, tmp_path: Path) -> None:
    node = secured_node
    invite = node.invite()
    token = node.token("greenhouse", "--write", "*")
    keys = [path.read_text() for path in sorted((node.data / "security").glob("*.pem"))]
    assert sum("PRIVATE KEY" in text for text in keys) == 2, "the CA's and the node's"
    cluster_secret, link = create_secret(), new_link(node)
    said = [
        cluster_secret,
        link,
        f"join pi-1 {invite}",
        f"authorization: Bearer {token}",
        f"token={token}",
        *"\n".join(keys).splitlines(),
    ]
    # The journal also begins in the middle of a key.
    said = [*keys[0].splitlines()[1:], *said, "the last line"]
    journal = "\n".join(JOURNAL + line for line in said)
    parts = bundle_of(tmp_path, node.socket, node.data, journal, token)
    assert parts.keys() == PARTS
    assert "the last line" in parts["log.txt"]
    assert f"data = '{node.data}'" in parts["configuration.toml"]
    everything = "\n".join(parts.values())
    assert "[removed]" in everything
    secret_lines = [line for text in keys for line in text.splitlines() if len(line) == 64]
    assert len(secret_lines) > 4
    for secret in (
        token,
        token[5:],
        invite,
        invite[5:],
        cluster_secret[5:],
        secret_of(link),
        *secret_lines,
        "PRIVATE KEY",
    ):
        assert secret not in everything, f"{secret[:12]}... is in the bundle"


def test_an_owner_downloads_the_settings_and_the_history_without_their_secrets(
    secured_node: Node, tmp_path: Path
) -> None:
    node, closed = secured_node, free_address()
    token = node.token("greenhouse", "--write", "*")
    node.command("alarm", "target", "set", "phone", f"http://{closed}/hush-path?key=hush-query")
    node.command("mqtt", "source", "set", f"mqtt://ann:hush-broker@{closed}", "--topic", "a/#")
    # The command would refuse a receiver that does not answer.
    receiver = auto_forward_pb2.StartAutoForwardRequest(
        name="centre", url=f"http://bob@{closed}/hush/write?db=a", password="hush-receiver", destination="a"
    )
    auto_forward_pb2_grpc.AutoForwardServiceStub(node.channel).StartAutoForward(receiver, timeout=120)
    node.command("alarm", "set", "hot", "boiler/temperature", "--above", "90", "--for", "0s", "--to", "phone")
    node.command("write", "cellar", "humidity", "61.25", "--time", "2026-03-01T10:00:00Z")
    node.command("write", "cellar", "temperature", "8", "--time", "2026-02-01T10:00:00Z")
    link = new_link(node)
    with closing(log_in(page_of(node), link)) as page:
        call(page, "MqttService/SetMqttUsers", users=[{"user": {"name": "plug"}, "password": "hushhushhush"}])
        assert page.post("/write", content="boiler temperature=95").status_code == 204
        assert page.post("/write?u=eve&p=hush-login", content=f"unreadable {token}").status_code >= 400
        for line in (
            "ping,url=http://admin:hush-tag@cam/a ms=1",
            "ping,url=rtsp://admin:hush-refused@cam ms=nan",
        ):
            page.post("/write", content=line)
        wait_for(
            "a failed message", lambda: "waits (" in node.command("alarm", "history", "-o", "json").stdout
        )
        answer = page.post("/api/v1/support-bundle")
        cookies = list(page.cookies.values())
    assert answer.status_code == 200, answer.text
    parts = parts_of(answer.content)
    assert parts.keys() == PARTS
    assert parts["settings.sh"] == node.command("settings").stdout
    assert json.loads(parts["sensors.json"])["cellar"] == "2026-03-01T10:00:00Z"
    assert [one["alarm"] for one in json.loads(parts["alarm-history.json"])["episodes"]] == ["hot"]
    assert '"reason": "unreadable"' in parts["arrivals.json"]
    assert "url=http://[removed]@cam/a" in json.loads(parts["sensors.json"])
    assert [each["name"] for each in json.loads(parts["forwarding.json"])["receivers"]] == ["centre"]
    assert "became_leader" in parts["log.txt"]
    assert f"address = '{node.web_address}'" in parts["configuration.toml"]
    everything = "\n".join(parts.values())
    for secret in ("hush", token[5:], secret_of(link), *cookies, "61.25"):
        assert secret not in everything


def test_a_node_without_a_majority_gives_what_it_knows_alone(tmp_path: Path) -> None:
    with Cluster(tmp_path, size=2) as cluster:
        cluster.start()
        node, other = cluster.nodes
        node.command("write", "cellar", "humidity", "61", "--time", "2026-03-01T10:00:00Z")
        other.kill()
        node.wait_status("lose its majority", lambda status: not status.has_quorum)
        node.command("doctor", "--bundle", str(tmp_path / "a.tar.gz"), "--timeout", "3s", status=1)
    parts = parts_of((tmp_path / "a.tar.gz").read_bytes())
    assert json.loads(parts["sensors.json"]) == {"cellar": "2026-03-01T10:00:00Z"}
    assert json.loads(parts["status.json"])["name"] == "n1"
    assert "n2" in parts["problems.txt"]
    assert parts["settings.sh"].startswith("not available: ")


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
    return parts_of((folder / "support.tar.gz").read_bytes())


def parts_of(bundle: bytes) -> dict[str, str]:
    with tarfile.open(fileobj=io.BytesIO(bundle)) as archive:
        return {
            entry.name.removeprefix("raftberry-support/"): archive.extractfile(entry).read().decode()
            for entry in archive.getmembers()
        }
