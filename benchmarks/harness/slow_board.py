"""A stand-in for Raspberry Pis: nodes on this machine with a share of a core, and with commits as slow as a card's.

The factors come from public benchmarks. A quota does not slow work below a millisecond, and all threads of a node
share it, where a Pi has four cores. The card never stalls. Making a cgroup needs root.
"""

from __future__ import annotations

import errno
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from tests.process.support.nodes import Node, wait_for

QUOTA_US: Final = 1_000
MOVE_EVERY_S: Final = 0.1
CGROUPS: Final = Path("/sys/fs/cgroup")


class Board(NamedTuple):
    name: str
    slowdown: int
    """The factor against a server's core of 2023."""

    commit_s: float


PI_4: Final = Board("Pi 4", 6, 0.010)
PI_3: Final = Board("Pi 3", 15, 0.016)


def start_with_card(node: Node, board: Board) -> None:
    """Start a node whose commits take as long as those of the board's card."""
    delay = node.data.with_suffix(".delay")
    delay.parent.mkdir(parents=True, exist_ok=True)
    delay.write_text(str(board.commit_s))
    node.start(failpoint=f"journal.before_commit:stall:{delay},store.before_commit:stall:{delay}")


@contextmanager
def slowed(node: Node, slowdown: int) -> Iterator[None]:
    """Give a running node a core that is slower by this factor, and the processes that it starts another.

    The node is killed at the end.
    """
    with _slow_core(f"{node.pid}", slowdown) as own, _slow_core(f"{node.pid}-children", slowdown) as other:
        is_over = threading.Event()
        mover = threading.Thread(target=_move_children, args=(node.pid, own, other, is_over), daemon=True)
        try:
            mover.start()
            own.write_text(str(node.pid))
            yield
        finally:
            node.kill()
            is_over.set()
            mover.join()


@contextmanager
def _slow_core(name: str, slowdown: int) -> Iterator[Path]:
    """Make a cgroup with a share of a core, and yield its list of processes."""
    period_us = QUOTA_US * slowdown
    # A board's cores are its own. With the highest weight, the quota alone slows the node, and not its clients too.
    if (CGROUPS / "cpu").is_dir():
        parent = CGROUPS / "cpu"
        settings = {
            "cpu.cfs_period_us": str(period_us),
            "cpu.cfs_quota_us": str(QUOTA_US),
            "cpu.shares": "262144",
        }
    else:
        parent = CGROUPS
        settings = {"cpu.max": f"{QUOTA_US} {period_us}", "cpu.weight": "10000"}
    group = parent / f"raftberry-board-{name}"
    group.mkdir()
    try:
        for setting, value in settings.items():
            (group / setting).write_text(value)
        yield group / "cgroup.procs"
    finally:
        wait_for(f"the removal of {group}", lambda: _remove_if_empty(group))


def _move_children(pid: int, own: Path, other: Path, is_over: threading.Event) -> None:
    """Move each process that a node starts out of its cgroup.

    A shared quota goes to whoever runs first, whatever its niceness. So the forwarding process could stall its node for
    seconds, which it cannot on a board.
    """
    while not is_over.wait(MOVE_EVERY_S):
        for child in set(own.read_text().split()) - {str(pid)}:
            with suppress(ProcessLookupError):
                other.write_text(child)


def _remove_if_empty(group: Path) -> bool:
    """Remove a cgroup. The threads of a killed process may stay in it for a moment."""
    try:
        group.rmdir()
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise
        return False
    return True
