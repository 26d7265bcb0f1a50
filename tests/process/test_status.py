"""`raftberry status` on one node of a real cluster shows all nodes."""

from __future__ import annotations

import json
import re

from tests.process.support.nodes import Cluster, wait_for


def test_a_follower_shows_the_leader_and_names_a_dead_node(cluster: Cluster) -> None:
    asked, other = cluster.followers()

    def status(endpoint: str) -> tuple[dict[str, str], str]:
        done = asked.command("status", "-e", endpoint, "-o", "json", status=None)
        return {row["name"]: row["role"] for row in json.loads(done.stdout or "[]")}, done.stderr

    whole = ["follower", "follower", "leader"]
    wait_for("all roles by the socket", lambda: sorted(status(asked.socket)[0].values()) == whole)
    wait_for("all roles by the port", lambda: sorted(status(asked.client_address)[0].values()) == whole)
    other.kill()
    # A problem is said once, after the names of all nodes that report it.
    problem = re.compile(rf"\b{asked.name}(, \w+)*: {other.name} is not connected")
    wait_for("the problem", lambda: problem.search(status(asked.socket)[1]))
    assert status(asked.socket)[0][other.name] == "unreachable"
