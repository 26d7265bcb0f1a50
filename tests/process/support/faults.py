"""The faults that the fault test injects into a cluster: one at a time, each followed by recovery."""

from __future__ import annotations

import itertools
import random
import signal
import time
from typing import Final

from tests.process.support.nodes import Cluster, Node, wait_for

PAUSE_S: Final = 3.0
FAILPOINTS: Final = (
    "journal.before_commit:kill:0.05",
    "journal.after_commit:kill:0.05",
    "store.before_commit:kill:1",
    "store.after_commit:kill:1",
)
"""The points at which a node's committer is killed: between the steps of journal and checkpoint."""


class Faults:
    """Injects faults into a cluster under load. A seed chooses them, so that a failure can be repeated."""

    def __init__(self, cluster: Cluster, rng: random.Random) -> None:
        self.cluster = cluster
        self.rng = rng
        self._failpoints = itertools.cycle(FAILPOINTS)

    def kill_leader(self) -> None:
        self._kill(self.cluster.leader())

    def kill_follower(self) -> None:
        self._kill(self.rng.choice(self.cluster.followers()))

    def kill_all(self) -> None:
        self.cluster.kill_all()
        self.cluster.start()

    def kill_while_starting(self) -> None:
        """Kill any node, and again at some moment of its next start."""
        node = self.rng.choice(self.cluster.nodes)
        node.kill()
        node.start()
        time.sleep(self.rng.uniform(0.0, 0.3))
        self._kill(node)

    def kill_in_committer(self) -> None:
        """Restart any node with the next failpoint, which kills it inside the committer, then restart it without."""
        node, failpoint = self.rng.choice(self.cluster.nodes), next(self._failpoints)
        node.kill()
        node.start(failpoint=failpoint)

        def has_ended() -> bool:
            if failpoint.startswith("store."):
                node.request_checkpoint()
            return not node.is_running

        wait_for(f"{failpoint} to end {node.name}; log: {node.log_path}", has_ended)
        assert node.wait_exit() == -signal.SIGKILL, f"{failpoint}: {node.log[-2000:]}"
        self._kill(node)

    def pause_follower(self) -> None:
        """Stop a follower with SIGSTOP for longer than an election's timeout."""
        node = self.rng.choice(self.cluster.followers())
        node.signal(signal.SIGSTOP)
        time.sleep(PAUSE_S)
        self._resume(node)

    def pause_leader(self) -> None:
        """Stop the leader with SIGSTOP until another node is elected."""
        node = self.cluster.leader()
        node.signal(signal.SIGSTOP)
        self.cluster.others(node)[0].wait_status("elect", lambda status: status.leader not in ("", node.name))
        self._resume(node)

    def _kill(self, node: Node) -> None:
        node.kill()
        node.start()
        self.cluster.wait_following(node)

    def _resume(self, node: Node) -> None:
        node.signal(signal.SIGCONT)
        self.cluster.wait_following(node)
