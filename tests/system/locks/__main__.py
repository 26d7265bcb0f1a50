"""Injects each fault into three nodes and three `kv lock` commands, and judges what their programs did."""

from __future__ import annotations

import argparse
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import psutil

from raftberry.v1 import key_value_pb2, key_value_pb2_grpc
from raftberry_grpc.endpoints import LOCAL_SOCKET, UNIX_PREFIX
from tests.process.support.nodes import THIS_TREE, Node, wait_for
from tests.system.cluster.fleet import Fleet
from tests.system.cluster.network import NamespaceNetwork
from tests.system.cluster.sandbox import find_sandbox

INSIDE: Final = "LOCKS_INSIDE"
NODES: Final = ("n1", "n2", "n3")
HOLDERS: Final = ("h1", "h2", "h3")
TTL_S: Final = 5

SOCKET: Final = "the default socket"
ONE_ADDRESS: Final = "one address"
ALL_ADDRESSES: Final = "all addresses"
"""The ways in which a command is given its nodes."""


class Event(NamedTuple):
    kind: str
    revision: int
    pid: int
    time_s: float


class Contest:
    def __init__(self, fleet: Fleet, folder: Path) -> None:
        self._fleet, self._folder = fleet, folder
        self._commands: dict[str, subprocess.Popen[bytes]] = {}
        self._way, self._home = ALL_ADDRESSES, fleet.nodes[0]
        self._frozen: set[int] = set()
        """The revisions of holders that were frozen. Only those may still exist when their successor starts."""

        self.gaps_s: dict[str, list[float]] = defaultdict(list)
        self.failures: list[str] = []
        (folder / "events").touch()

    def close(self) -> None:
        for command in self._commands.values():
            _signal_all(command, signal.SIGKILL)

    def run_round(self) -> None:
        network = self._fleet.network
        of_nodes: dict[str, Callable[[Node], None]] = {
            "killed": Node.kill,
            "frozen": lambda node: node.signal(signal.SIGSTOP),
            "cut off": lambda node: network.link_down(node.name),
        }
        for what, begin in of_nodes.items():
            for way in (SOCKET, ONE_ADDRESS, ALL_ADDRESSES):
                self._begin_at(way, leader := self._fleet.leader())
                self._outlast(f"{way}: its node, the leader, is {what}", partial(begin, leader))
            self._begin_at(SOCKET, self._fleet.followers()[0])
            self._outlast(f"{SOCKET}: the leader is {what}", partial(begin, self._fleet.leader()))
            self._begin_at(SOCKET, follower := self._fleet.followers()[0])
            self._outlast(f"{SOCKET}: its node, a follower, is {what}", partial(begin, follower))
            self._begin_at(SOCKET, leader := self._fleet.leader())
            self._replace(
                f"{SOCKET}: the program ends as its node is {what}", partial(self._end_with, begin, leader)
            )
        self._begin_at(ALL_ADDRESSES, self._fleet.leader())
        self._replace("the program ends", lambda name: self._commands[name].send_signal(signal.SIGUSR1))
        self._replace("the command is killed", lambda name: self._commands[name].kill())
        self._replace("the holder is cut off", network.link_down)
        self._replace("the holder loses its power", self._power_off)
        self._replace("the holder and the leader lose their power", self._power_off_with_leader)
        self._replace("the holder is frozen", self._freeze, self._thaw)
        self._replace("all nodes are killed and started", self._restart_nodes)

    def judge(self) -> None:
        starts = self._events("start")
        for overlap in self._events("overlap"):
            if max(one.revision for one in starts if one.revision < overlap.revision) not in self._frozen:
                self.failures.append(f"the program of revision {overlap.revision} started beside another")
        held, put_count = 0, 0
        for event in self._key_events():
            key = event.key_value
            if key.key == "lock":
                held = key.create_revision
            elif int(key.value) == held:
                put_count += 1
            else:
                self.failures.append(
                    f"a put of holder {int(key.value)} was stored while {held} held the lock"
                )
        assert put_count >= len(starts), "the watch lacks puts"
        print(f"{len(starts)} holders, {put_count} puts stored, {len(self._events('fenced'))} fenced")

    def _begin_at(self, way: str, home: Node) -> None:
        """End all commands. The next ones, the waiters too, begin at this node."""
        if self._commands:
            holder = self._name_of(self._settle())
            for name in sorted(self._commands, key=holder.__eq__):
                self._commands[name].send_signal(signal.SIGUSR1 if name == holder else signal.SIGTERM)
                self._commands[name].wait()
        self._way, self._home = way, home
        # The sandbox has a /run of its own.
        LOCAL_SOCKET.parent.mkdir(exist_ok=True)
        LOCAL_SOCKET.unlink(missing_ok=True)
        LOCAL_SOCKET.symlink_to(home.socket.removeprefix(UNIX_PREFIX))

    def _name_of(self, holder: Event) -> str:
        pids = {process.pid for process in psutil.Process(holder.pid).parents()}
        (name,) = (name for name, command in self._commands.items() if command.pid in pids)
        return name

    def _end_with(self, begin: Callable[[Node], None], node: Node, name: str) -> None:
        begin(node)
        self._commands[name].send_signal(signal.SIGUSR1)

    def _outlast(self, fault: str, begin: Callable[[], None]) -> None:
        holder = self._settle()
        begin()
        time.sleep(TTL_S + 1)
        self._fleet.resume_all()
        if self._settle().revision != holder.revision:
            self.failures.append(f"the holder lost its lock when {fault}")
        self._note_gap(fault, holder)

    def _replace(
        self, fault: str, begin: Callable[[str], None], end: Callable[[str, Event], None] = lambda *_: None
    ) -> None:
        holder = self._settle()
        name = self._name_of(holder)
        begin(name)
        wait_for(f"a successor after {fault}", lambda: self._events("start")[-1] != holder)
        self._note_gap(fault, holder)
        end(name, holder)
        self._fleet.resume_all()
        wait_for("the end of the former holder", lambda: self._commands[name].poll() is not None)

    def _settle(self) -> Event:
        """Start the commands that have ended, as systemd would. Return the start of a holder whose puts are stored."""
        for name in HOLDERS:
            if name not in self._commands or self._commands[name].poll() is not None:
                self._start(name)
        now_s = time.monotonic()

        def working_holder() -> Event | None:
            stored = {one.revision for one in self._events("stored") if one.time_s > now_s}
            return next((one for one in self._events("start")[-1:] if one.revision in stored), None)

        def has_waiters() -> bool:
            return sum("waiting for" in (self._folder / f"{name}.out").read_text() for name in HOLDERS) >= 2

        wait_for("two waiters", has_waiters)
        return wait_for("a holder", working_holder)

    def _start(self, name: str) -> None:
        nodes = ",".join(node.client_address for node in (self._home, *self._fleet.others(self._home)))
        given = {SOCKET: "", ONE_ADDRESS: self._home.client_address, ALL_ADDRESSES: nodes}[self._way]
        environment = THIS_TREE.environment | {"RAFTBERRY_ENDPOINTS": given}
        script = str(Path(__file__).with_name("program.py"))
        program = ("env", f"RAFTBERRY_ENDPOINTS={nodes}", sys.executable, script, str(self._folder))
        words = (*THIS_TREE.command, "kv", "lock", "lock", "--ttl", f"{TTL_S}s", "--", *program)
        with (self._folder / f"{name}.out").open("w") as output:
            self._commands[name] = subprocess.Popen(
                (*self._fleet.network.prefix(name), *words), env=environment, stdout=output, stderr=output
            )

    def _power_off(self, name: str) -> None:
        self._fleet.network.link_down(name)
        _signal_all(self._commands[name], signal.SIGKILL)

    def _power_off_with_leader(self, name: str) -> None:
        leader = self._fleet.leader()
        self._fleet.network.link_down(leader.name)
        self._power_off(name)
        leader.kill()

    def _freeze(self, name: str) -> None:
        self._frozen.add(self._events("start")[-1].revision)
        _signal_all(self._commands[name], signal.SIGSTOP)

    def _thaw(self, name: str, holder: Event) -> None:
        """Wake the program before its guardian, so that it gets to try a put."""
        os.kill(holder.pid, signal.SIGCONT)
        wait_for("a fenced put", lambda: holder.revision in [one.revision for one in self._events("fenced")])
        _signal_all(self._commands[name], signal.SIGCONT)

    def _restart_nodes(self, _: str) -> None:
        self._fleet.kill_all()
        time.sleep(TTL_S)
        self._fleet.resume_all()

    def _note_gap(self, fault: str, holder: Event) -> None:
        gap_s, successor = 0.0, self._events("start")[-1]
        if successor != holder:
            lived = (one.time_s for one in self._events("alive") if one.revision == holder.revision)
            gap_s = successor.time_s - max(lived)
        self.gaps_s[fault].append(gap_s)
        print(f"{time.strftime('%H:%M:%S')} {fault}: {gap_s:.2f} s", flush=True)

    def _events(self, kind: str) -> list[Event]:
        lines = (self._folder / "events").read_text().split("\n")[:-1]
        fields = (line.split() for line in lines if line.startswith(kind))
        return [Event(kind, int(revision), int(pid), float(time_s)) for _, revision, pid, time_s in fields]

    def _key_events(self) -> Iterator[key_value_pb2.KeyValueEvent]:
        leader = self._fleet.leader()
        last_index = leader.wait_status().applied_index
        request = key_value_pb2.KeyValueServiceWatchRequest(is_prefix=True, after_index=1)
        for response in key_value_pb2_grpc.KeyValueServiceStub(leader.channel).Watch(request):
            yield from response.events
            if response.index >= last_index:
                return


def _signal_all(command: subprocess.Popen[bytes], number: signal.Signals) -> None:
    if command.poll() is None:
        process = psutil.Process(command.pid)
        for one in (*reversed(process.children(recursive=True)), process):
            with suppress(psutil.NoSuchProcess):
                one.send_signal(number)


def main() -> int:
    parser = argparse.ArgumentParser(prog="script/check locks", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="how often each fault comes")
    options = parser.parse_args()
    if INSIDE not in os.environ:
        sandbox, reason = find_sandbox()
        if not sandbox:
            print(f"cannot run here: needs network namespaces ({' '.join(reason.split())})")
            return 77
        os.environ[INSIDE] = "1"
        os.execvp(sandbox[0], [*sandbox, sys.executable, "-m", __package__, *sys.argv[1:]])
    folder = Path(tempfile.mkdtemp(prefix="raftberry-locks-"))
    print(f"logs in {folder}", flush=True)
    with closing(NamespaceNetwork((*NODES, *HOLDERS), random.Random(1))) as network:
        network.names = list(NODES)
        with Fleet(folder, network) as fleet, closing(Contest(fleet, folder)) as contest:
            fleet.start()
            for _ in range(options.rounds):
                contest.run_round()
            contest.judge()
    print(f"seconds without a holder, with a time to live of {TTL_S} s:")
    for fault, gaps_s in contest.gaps_s.items():
        print(f"  {fault:<65} {min(gaps_s):5.2f} to {max(gaps_s):5.2f}")
    assert not contest.failures, "\n".join(contest.failures)
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
