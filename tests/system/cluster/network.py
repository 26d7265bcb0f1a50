"""The networks on which nodes live, and the faults of the links between them.

There are two forms with one interface. Namespaces: a bridge in this process's own network namespace, and one
namespace per node. A link is set down, or one direction of one pair is cut by a neighbour entry with an unused
hardware address. Loopback, where no namespaces can be made: every node is reached through the proxy, which stalls
streams instead. This is less exact, because the proxy cannot tell which node dials. Some nodes are behind the proxy
in both forms, for delay, throttling, stalls and resets.
"""

from __future__ import annotations

import os
import random
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from pathlib import Path as FilePath
from typing import Final

from tests.system.cluster.proxy import Path, Proxy
from tests.system.commands import enter, run

SUBNET: Final = "10.77.0"
HUB_ADDRESS: Final = f"{SUBNET}.254"
ANYBODY: Final = "anybody"
NOBODY: Final = "02:00:00:00:00:fe"
"""A hardware address that no interface has. Packets to it are lost without an error."""

PROXIED: Final = 3
"""The number of nodes, of five, that the others reach through the proxy."""


class Network(ABC):
    """A network of nodes, by their names. `block` cuts one direction. `mend` undoes everything."""

    form: str
    proxy: Proxy

    @abstractmethod
    def client_address(self, name: str) -> str: ...

    @abstractmethod
    def peer_address(self, name: str) -> str: ...

    @abstractmethod
    def web_address(self, name: str) -> str: ...

    @abstractmethod
    def prefix(self, name: str) -> tuple[str, ...]: ...

    @abstractmethod
    def block(self, source: str, target: str) -> None: ...

    @abstractmethod
    def link_down(self, name: str) -> None: ...

    @abstractmethod
    def mend(self) -> None: ...

    @abstractmethod
    def close(self) -> None: ...

    def __init__(self, names: Sequence[str], rng: random.Random) -> None:
        self.names = list(names)
        self._rng = rng
        self._dialled: dict[str, str] = {}
        """The addresses at which nodes behind the proxy are dialled. The cluster knows these."""

    def members(self) -> str:
        """Return the value of --initial-members, which is the same for all."""
        return ",".join(f"{name}={self._dialled.get(name, self.peer_address(name))}" for name in self.names)

    def pairs(self) -> Iterator[tuple[str, str]]:
        """Yield every ordered pair."""
        return ((one, other) for one in self.names for other in self.names if one != other)

    def proxied_pairs(self) -> list[tuple[str, str]]:
        return [(one, other) for one, other in self.pairs() if other in self._dialled]

    def path(self, source: str, target: str) -> Path:
        """Return the conditions for bytes that go this way through the proxy."""
        return self.proxy.path(source, target)

    def cut(self, pairs: Sequence[tuple[str, str]]) -> int:
        """Break the connections of these pairs. Return their number."""
        return self.proxy.cut(pairs)

    def partition(self, *groups: Sequence[str]) -> None:
        """Cut all links between the groups."""
        group_of = {name: number for number, group in enumerate(groups) for name in group}
        for one, other in self.pairs():
            if group_of[one] != group_of[other]:
                self.block(one, other)

    def _dial_through_proxy(self, name: str) -> None:
        host, _, port = self.peer_address(name).rpartition(":")
        self._dialled[name] = self.proxy.listen(name, (host, int(port)))


class NamespaceNetwork(Network):
    """A network of namespaces. This process needs its own network and mount namespace (sandbox.py)."""

    form = "namespaces"

    def __init__(self, names: Sequence[str], rng: random.Random) -> None:
        super().__init__(names, rng)
        self._number = {name: number for number, name in enumerate(names, start=1)}
        self._poisoned: set[tuple[str, str]] = set()
        self._down: set[str] = set()
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "hub0", "type", "bridge")
        run("ip", "addr", "add", f"{HUB_ADDRESS}/24", "dev", "hub0")
        run("ip", "link", "set", "hub0", "up")
        for name in names:
            self._add(name)
        names_by_host = {self._host(name): name for name in names}
        self.proxy = Proxy(HUB_ADDRESS, random.Random(rng.random()), names_by_host.__getitem__)
        for name in rng.sample(list(names), PROXIED):
            self._dial_through_proxy(name)

    def _add(self, name: str) -> None:
        run("ip", "netns", "add", name)
        run("ip", "link", "add", f"port-{name}", "type", "veth", "peer", "name", "eth0", "netns", name)
        run("ip", "link", "set", f"port-{name}", "master", "hub0", "up")
        run("ip", "-n", name, "link", "set", "lo", "up")
        run("ip", "-n", name, "addr", "add", f"{self._host(name)}/24", "dev", "eth0")
        run("ip", "-n", name, "link", "set", "eth0", "up")

    def _host(self, name: str) -> str:
        return f"{SUBNET}.{self._number[name]}"

    def client_address(self, name: str) -> str:
        return f"{self._host(name)}:7440"

    def peer_address(self, name: str) -> str:
        return f"{self._host(name)}:7441"

    def web_address(self, name: str) -> str:
        return f"{self._host(name)}:7442"

    def prefix(self, name: str) -> tuple[str, ...]:
        return tuple(enter(name))

    def block(self, source: str, target: str) -> None:
        self.proxy.path(source, target).is_blocked = True
        self._poisoned.add((source, target))
        run(
            *("ip", "-n", source, "neigh", "replace", self._host(target)),
            *("lladdr", NOBODY, "dev", "eth0", "nud", "permanent"),
        )

    def link_down(self, name: str) -> None:
        self._down.add(name)
        run("ip", "link", "set", f"port-{name}", "down")

    def mend(self) -> None:
        for name in sorted(self._down):
            run("ip", "link", "set", f"port-{name}", "up")
        for source, target in sorted(self._poisoned):
            run("ip", "-n", source, "neigh", "del", self._host(target), "dev", "eth0", is_checked=False)
        self._down, self._poisoned = set(), set()
        self.proxy.mend()

    def close(self) -> None:
        self.proxy.close()


class LoopbackNetwork(Network):
    """A network with the proxy between every pair, for machines on which this process cannot make namespaces."""

    form = "loopback"

    def __init__(self, names: Sequence[str], rng: random.Random) -> None:
        super().__init__(names, rng)
        # All of 127/8 is loopback. This run has its own addresses, so that no other process takes one of its ports.
        run_id = os.getpid()
        subnet = f"127.{1 + run_id // 250 % 250}.{1 + run_id % 250}"
        self._hosts = {name: f"{subnet}.{number}" for number, name in enumerate(names, start=1)}
        # The proxy cannot tell which node dials. So all senders share a path, and cutting a pair cuts all links of
        # its second node.
        self.proxy = Proxy("127.0.0.1", random.Random(rng.random()), lambda _: ANYBODY)
        for name in names:
            self._dial_through_proxy(name)

    def client_address(self, name: str) -> str:
        return f"{self._hosts[name]}:7440"

    def peer_address(self, name: str) -> str:
        return f"{self._hosts[name]}:7441"

    def web_address(self, name: str) -> str:
        return f"{self._hosts[name]}:7442"

    def prefix(self, name: str) -> tuple[str, ...]:
        return ()

    def block(self, source: str, target: str) -> None:
        self.path(source, target).is_blocked = True

    def path(self, source: str, target: str) -> Path:
        return self.proxy.path(ANYBODY, target)

    def cut(self, pairs: Sequence[tuple[str, str]]) -> int:
        return self.proxy.cut([(ANYBODY, target) for _, target in pairs])

    def link_down(self, name: str) -> None:
        """Cut the links to the other nodes. Clients still reach the node."""
        self.block(ANYBODY, name)

    def mend(self) -> None:
        self.proxy.mend()

    def close(self) -> None:
        self.proxy.close()


def make_network(form: str, names: Sequence[str], rng: random.Random) -> Network:
    return NamespaceNetwork(names, rng) if form == "namespaces" else LoopbackNetwork(names, rng)


def is_mountable(folder: FilePath) -> bool:
    """Return whether a tmpfs can be mounted here."""
    probe = folder / "mount-probe"
    probe.mkdir(parents=True, exist_ok=True)
    command = ("mount", "-t", "tmpfs", "-o", "size=1M", "tmpfs", str(probe))
    if subprocess.run(command, capture_output=True, check=False).returncode != 0:
        return False
    run("umount", str(probe))
    return True
