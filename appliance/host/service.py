"""The node that systemd or a container runs here, for commands that need its data directory to themselves."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from appliance.errors import RaftberryError
from appliance.host import container

UNIT: Final = "raftberry"

_RUNNING: Final = ("active", "activating", "reloading")
"""The states in which a node runs, or is about to. One that fails at each start is `activating`."""


def is_running() -> bool:
    """Return whether systemd runs the node. False on a machine without systemd."""
    try:
        return _systemctl("is-active").stdout.strip() in _RUNNING
    except OSError:
        return False


def is_installed() -> bool:
    try:
        return _systemctl("cat").returncode == 0
    except OSError:
        return False


@contextmanager
def stopped(warn: Callable[[str], None]) -> Iterator[None]:
    """Stop the service while the body runs. It starts again however the body ends. Raises RaftberryError.

    If both the body and the start fail, the body's error is raised, and `warn` gets the text of the other.
    """
    try:
        _must("stop", "nothing was changed")
        yield
    except BaseException:
        try:
            start()
        except RaftberryError as error:
            warn(str(error))
        raise
    start()


def start() -> None:
    log = container.advice(installed=f"journalctl -u {UNIT}", in_container="docker logs raftberry")
    _must("start", f"`{log}` says why")


def _must(verb: str, advice: str) -> None:
    done = _systemctl(verb)
    if done.returncode:
        what = container.advice(installed=f"`systemctl {verb} {UNIT}`", in_container=f"the node's {verb}")
        raise RaftberryError(f"{what} failed ({done.stderr.strip()}): {advice}")


def _systemctl(verb: str) -> subprocess.CompletedProcess[str]:
    """Run systemctl to its end. The unit's own time limits bound a stop and a start."""
    if container.volume():
        has_succeeded, text = container.ask_supervisor(verb)
        return subprocess.CompletedProcess([verb], int(not has_succeeded), text, text)
    return subprocess.run(
        ["systemctl", "--no-ask-password", verb, UNIT],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )
