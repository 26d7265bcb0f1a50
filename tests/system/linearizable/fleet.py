"""Three secured nodes on a network of namespaces, which has a fourth address for a node that joins."""

from __future__ import annotations

import shutil
from collections import Counter
from pathlib import Path
from typing import Final

import grpc

from tests.process.support.client import secured_channel
from tests.process.support.nodes import Command, Node, Program
from tests.system.cluster.fleet import PATIENCE_S, Fleet
from tests.system.cluster.network import Network

NAMES: Final = ("n1", "n2", "n3", "n4")

_SETTINGS: Final = {
    # With these and `short_log`, the log is soon trimmed, so that a new member begins with a snapshot.
    "RAFTBERRY_STORAGE__CHECKPOINT_BYTES": "1MiB",
    "RAFTBERRY_WATCH__KEEP_BYTES": "64KiB",
}


class SecuredFleet(Fleet):
    """A Fleet whose members change. `nodes` is replaced and never edited, because the clients' threads read it."""

    def __init__(self, folder: Path, network: Network, program: Program) -> None:
        self.network, self.folder = network, folder
        self.full, self.counts, self._has_mounts = {}, Counter(), False
        self.nodes = [self._make_node(name, program) for name in NAMES[:3]]
        self._channels: dict[str, grpc.Channel] = {}

    def start_node(self, node: Node) -> None:
        node.start()

    def form(self) -> None:
        """Join the nodes by invites, and connect to each address as a program with a token does."""
        self.start()
        first, *others = self.nodes
        for node in others:
            with self.begin_join(node, first) as joining:
                joining.wait()
        self.wait_voters()
        rights = (f"--{right}=*" for right in ("read", "write", "key-read", "key-write"))
        token, authority = first.token("clients", *rights), first.keyring.authority
        assert authority is not None
        for name in NAMES:
            address = self.network.client_address(name)
            self._channels[name] = secured_channel(address, authority_pem=authority.pem, token=token)

    def channel_to(self, node: Node) -> grpc.Channel:
        return self._channels[node.name]

    def begin_join(self, node: Node, member: Node) -> Command:
        """Start `raftberry join` on a node that serves alone."""
        invite = member.invite(host=_host_of(member))
        patience = f"{PATIENCE_S:.0f}s"
        return Command(
            *("join", member.client_address, invite, "--advertise", _host_of(node), "-e", node.socket),
            *("--wait", patience, "--timeout", patience),
            program=node.program,
        )

    def add_spare(self, program: Program) -> Node:
        """Start an empty node at the free address. The clients try it at once, though it is no member yet."""
        (name,) = set(NAMES) - {node.name for node in self.nodes}
        node = self._make_node(name, program)
        self.nodes = [*self.nodes, node]
        node.serve()
        return node

    def discard(self, node: Node) -> None:
        self.nodes = self.others(node)
        node.kill()
        shutil.rmtree(node.data)

    def logs(self) -> str:
        """Return the logs of all nodes, also of the discarded ones."""
        return "".join(path.read_text("utf-8", "replace") for path in self.folder.glob("*.log"))

    def close(self) -> None:
        super().close()
        for channel in self._channels.values():
            channel.close()

    def _make_node(self, name: str, program: Program) -> Node:
        return Node(
            name,
            self.folder / name,
            client_address=self.network.client_address(name),
            peer_address=self.network.peer_address(name),
            web_address=self.network.web_address(name),
            prefix=self.network.prefix(name),
            program=program,
            secured=True,
            settings=dict(_SETTINGS),
        )


def _host_of(node: Node) -> str:
    return node.client_address.rpartition(":")[0]
