"""A machine whose host name changes keeps its node and its readings."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.process.support.client import write
from tests.process.support.nodes import Node


def boot(node: Node, host: str) -> None:
    """Start the node on a machine with this host name. An empty --name counts as not configured."""
    node.prefix = ("unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', host)
    node.start(arguments=("--name", ""))
    node.wait_serving()


@pytest.mark.long
def test_a_renamed_machine_keeps_its_node_and_its_readings(tmp_path: Path) -> None:
    with Node("renamed", tmp_path / "data") as node:
        boot(node, "raspberrypi")
        write(node, "kitchen", "temperature", [21.5], [10**18])
        node.terminate()
        boot(node, "pi-1")
        assert node.wait_status().name == "raspberrypi"
        assert node.row("latest", "kitchen")["value"] == 21.5
