"""Where the spools of a directory lie, and which of them a client may send. The names of the files tell that."""

from __future__ import annotations

import contextlib
import glob
import hashlib
import os
import socket
import sys
from collections.abc import Callable, Sequence

from client_source.transport import Unreachable

_ADDRESSES_MAX = 20
"""How many hashes of addresses fit into the name of a file, with room for the ending of a damaged one."""


class SpoolFolder:
    """A directory that a program has named. Its client sends every file, and writes to one of its own token."""

    def __init__(self, path: str, token: str) -> None:
        self.path = path
        self._token_hash = _short_hash(token.strip()) if token else ""

    def files(self) -> list[str]:
        """Return the spools, oldest first. One without a byte belongs to a client that has not locked it yet."""
        found = []
        for path in glob.glob(os.path.join(glob.escape(self.path), "spool-*.db")):
            with contextlib.suppress(OSError):
                status = os.stat(path)
                if status.st_size:
                    found.append((status.st_mtime_ns, path))
        return [path for _, path in sorted(found)]

    def new_file(self) -> str:
        return self._file_named("spool")

    def has_same_token(self, path: str) -> bool:
        return (
            os.path.basename(path).removesuffix(".db").rpartition("-")[2].partition(".")[2]
            == self._token_hash
        )

    def may_send(self, _path: str, /) -> bool:
        return True

    def may_write(self, path: str) -> bool:
        """Return whether a file may become the client's own. That locks it for as long as the client runs."""
        return self.has_same_token(path)

    def _file_named(self, beginning: str) -> str:
        parts = f"{beginning}-{os.urandom(6).hex()}", self._token_hash, "db"
        return os.path.join(self.path, ".".join(filter(None, parts)))


class DefaultFolder(SpoolFolder):
    """The directory of a program that names no spool. The program may write to several clusters.

    A file is for a client with one of its addresses, since a restore changes the token, or with its token, since an
    owner changes addresses. A dev cluster has the addresses of a real node here, so its files lie apart.
    """

    def __init__(self, addresses: Sequence[str], token: str, finds_dev_cluster: Callable[[], bool]) -> None:
        self._addresses = addresses
        self._token = token
        self._finds_dev_cluster = finds_dev_cluster
        self._is_dev_cluster = finds_dev_cluster()
        self._hashes = sorted(set(map(_short_hash, addresses)))
        program = f"{os.path.basename(_PROGRAM)[:40]}-{_short_hash(_PROGRAM)}"
        subfolder = "trial" if self._is_dev_cluster else ""  # the stored name of a dev cluster's folder
        super().__init__(os.path.join(_state_directory(), "raftberry-spool", subfolder, program), token)

    def new_file(self) -> str:
        return self._file_named(f"spool-{'.'.join(self._hashes[:_ADDRESSES_MAX])}")

    def may_send(self, path: str, /) -> bool:
        shares_address = not set(_hashes_in(path)).isdisjoint(self._hashes)
        return shares_address or (bool(self._token) and self.has_same_token(path))

    def may_write(self, path: str) -> bool:
        return super().may_write(path) and _hashes_in(path) == self._hashes[:_ADDRESSES_MAX]

    def for_present_cluster(self, *, has_readings: bool) -> DefaultFolder:
        """Return the folder for the cluster that has the addresses now. Raise Unreachable if it must get no reading."""
        if self._finds_dev_cluster() == self._is_dev_cluster:
            return self
        if self._is_dev_cluster:
            raise Unreachable("the trial cluster has ended, and its readings go to no other node")
        if has_readings:
            raise Unreachable(
                "a trial cluster has taken the node's address, and the spool is kept for the real node. "
                "To write to the trial, start this program again"
            )
        return DefaultFolder(self._addresses, self._token, self._finds_dev_cluster)


def _hashes_in(path: str) -> list[str]:
    return os.path.basename(path).split("-")[1].split(".")


def _short_hash(text: str) -> str:
    return hashlib.sha256(os.fsencode(text)).hexdigest()[:8]


def _program_path() -> str:
    """Return the file of this program. Those without one, such as notebooks and `python -c`, count as one program."""
    if getattr(sys, "frozen", False):
        # A bundle unpacks its files to another place at each start.
        return sys.executable
    # A process that multiprocessing spawns has the parent's main module under the first name.
    path: str = getattr(sys.modules.get("__mp_main__") or sys.modules.get("__main__"), "__file__", None) or ""
    # Links stay unresolved, so that one which leads to the program's newest version keeps the spool.
    return "python" if path in ("", "<stdin>") else os.path.abspath(path)


_PROGRAM = _program_path()


def _state_directory() -> str:
    """Return the state directory that systemd gives this service, or else that of the user."""
    for path in (os.environ.get("STATE_DIRECTORY", "").split(":")[0], os.environ.get("XDG_STATE_HOME", "")):
        if os.path.isabs(path):
            return path
    home = os.path.expanduser("~")
    with contextlib.suppress(OSError, AttributeError):
        # Under `sudo -E`, root's private folders in the user's home would lock that user out.
        if os.geteuid() == 0 and os.stat(home).st_uid != 0:
            home = os.path.expanduser("~root")
    # Nothing can be created below os.devnull.
    return os.path.join(home if os.path.isabs(home) else os.devnull, ".local", "state")


def spool_address(host: str, port: int) -> str:
    """Return one spelling of a node's address."""
    return f"{'localhost' if _is_loopback(host) else host.lower().rstrip('.')}:{port}"


def _is_loopback(host: str) -> bool:
    return host.lower() in ("localhost", "127.0.0.1", "::1")


def dev_cluster_mark(port: int) -> str:
    """Return the abstract socket that `raftberry dev` holds for a port. Like the port, it is there for every user."""
    return f"\0raftberry-trial-{port}"


def is_dev_cluster(host: str, port: int) -> bool:
    """Return whether a running `raftberry dev` has this address."""
    if sys.platform != "linux" or not _is_loopback(host):
        return False
    # systemd may forbid a service such sockets.
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
        return probe.connect_ex(dev_cluster_mark(port)) == 0
    return False
