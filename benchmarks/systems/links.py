"""Links between the nodes of a cluster that can be cut: each node is reached by the others through a relay.

Invariant: clients are not affected. A cut link holds back its bytes, like an unplugged cable.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from appliance.host.relay import Relay, holder_of


class Links:
    """The links of one cluster. Nodes are identified by their position."""

    def __init__(self, peers: Sequence[str], pid_of: Callable[[int], int | None]) -> None:
        """Create relays to the addresses in `peers`. `pid_of` returns a node's process id, or None while it is
        down.
        """
        self._count = len(peers)
        self._pid_of = pid_of
        self._relay = Relay(self._find_dialler)
        self.addresses = [
            self._relay.listen(str(position), int(peer.rpartition(":")[2]))
            for position, peer in enumerate(peers)
        ]
        """The address at which its peers dial each node."""

    def cut(self, position: int) -> None:
        """Cut a node off from all others."""
        self._relay.cut_off(str(position))

    def mend(self) -> None:
        self._relay.mend()

    def close(self) -> None:
        self._relay.close()

    def _find_dialler(self, port: int) -> str:
        pids = [(position, self._pid_of(position)) for position in range(self._count)]
        return holder_of(port, {str(position): pid for position, pid in pids if pid is not None})
