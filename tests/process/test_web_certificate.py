"""The owner's certificate on node processes, which take SIGHUP for a reload as under systemd."""

from __future__ import annotations

import signal

import pytest

from raftberry.v1 import cluster_pb2
from tests.process.support.nodes import wait_for
from tests.public_ca import PublicCa

pytestmark = pytest.mark.process

HOST = "sensors.example.org"


@pytest.fixture
def settings(tmp_path) -> dict[str, str]:
    return {
        "NOTIFY_SOCKET": f"{tmp_path}/notify",
        "RAFTBERRY_WEB__URL": f"https://{HOST}",
        "RAFTBERRY_WEB__CERTIFICATE_FILE": f"{tmp_path}/live/example.org/fullchain.pem",
        "RAFTBERRY_WEB__KEY_FILE": f"{tmp_path}/live/example.org/privkey.pem",
    }


def test_a_missing_certificate_is_a_problem_until_a_reload_finds_it(
    start_cluster, settings, tmp_path
) -> None:
    (node,) = start_cluster(size=1, settings=settings)
    node.wait_problem("fullchain.pem cannot be read")
    node.command("write", "hall", "temperature", "21.5")
    PublicCa().issue(tmp_path, HOST)
    node.signal(signal.SIGHUP)
    wait_for("the reload", lambda: "web certificate" not in node.problems())


def test_a_node_that_stands_by_reloads_and_goes_on(make_cluster, settings, tmp_path) -> None:
    node = make_cluster(size=3, settings=settings).nodes[0]
    node.start()
    node.wait_role(cluster_pb2.ROLE_FOUNDING)
    PublicCa().issue(tmp_path, HOST, days=-1)
    node.signal(signal.SIGHUP)
    wait_for("the reload", lambda: "expired on" in node.log)
    assert node.is_running
