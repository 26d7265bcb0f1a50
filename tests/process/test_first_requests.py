"""What a node does for its first requests, and before it tells systemd that it is ready."""

from __future__ import annotations

import sys

from tests.limits.broker_client import switch_broker
from tests.process.support.client import put
from tests.process.support.first_requests import make_first_requests
from tests.process.support.nodes import Program, wait_for

_SLOW_REPLAY = """
from appliance.__main__ import main
from appliance.consensus import core
from appliance.host.notify import Notifier
from appliance.state import StateMachine

core.APPLY_BYTES_MAX = 1
apply, ready = StateMachine.apply, Notifier.ready
StateMachine.apply = lambda self, index, *rest: print("applies", index, flush=True) or apply(self, index, *rest)
Notifier.ready = lambda self, status: print("tells systemd", flush=True) or ready(self, status)
main()
"""
"""A node that applies one entry in each turn, and prints that and its notification."""


def test_no_first_request_imports_a_module(start_cluster) -> None:
    (node,) = start_cluster(
        size=1, program=Program(may_fork=False), settings={"PYTHONPROFILEIMPORTTIME": "1"}
    )
    switch_broker(node, is_on=True)
    make_first_requests(node)
    start, serving = node.log.split("serving name=")
    assert "import time:" in start
    imported = {line.rpartition("|")[2].strip() for line in serving.splitlines() if "import time:" in line}
    # These are the empty packages that hold the time zones.
    assert {name for name in imported if not name.startswith("tzdata")} == set()


def test_a_node_without_peers_tells_systemd_after_its_committed_log(start_cluster) -> None:
    cluster = start_cluster(size=2)
    node = cluster.leader()
    for _ in range(50):
        put(node, "k")
    cluster.kill_all()
    node.program = Program(command=(sys.executable, "-c", _SLOW_REPLAY))
    node.start()
    wait_for("the notification", lambda: "tells systemd" in node.log)
    assert "applies 45\n" in node.log.partition("tells systemd")[0]
