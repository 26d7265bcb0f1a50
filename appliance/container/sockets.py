"""Makes the local sockets of the container's first process."""

from __future__ import annotations

import socket
from pathlib import Path


def bound(path: Path, kind: socket.SocketKind) -> socket.socket:
    """Return a socket at `path`, listening if it is a stream. It replaces that of the container's last run."""
    # bind(2) does not follow a link, and the image has links for its sockets.
    path = path.resolve()
    path.unlink(missing_ok=True)
    made = socket.socket(socket.AF_UNIX, kind)
    made.bind(str(path))
    if kind is socket.SOCK_STREAM:
        made.listen()
    return made
