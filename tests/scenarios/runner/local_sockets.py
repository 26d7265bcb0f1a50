"""Unix sockets that pose as TCP on loopback.

Each test gets ports of its own with the usual numbers, and nothing can leave the machine. Unlike TCP, a Unix socket
delivers within `send`, so a loop without events is really idle.
"""

import os
import socket

HOST = "127.0.0.1"


def _name_of(address):
    return f"\0raftberry-{os.getpid()}:{address[1]}" if isinstance(address, tuple) else address


def _address_of(name):
    """Return host and port for the name of a Unix socket. A client's socket has an empty name."""
    return HOST, int(name.rpartition(b":")[2]) if name and isinstance(name, bytes) else 0


class LocalSocket(socket.socket):
    def __init__(self, family=-1, type=-1, proto=-1, fileno=None):  # noqa: A002 - the names of socket.socket
        super().__init__(socket.AF_UNIX, type, 0, fileno)

    def bind(self, address):
        super().bind(_name_of(address))

    def connect(self, address):
        super().connect(_name_of(address))

    def accept(self):
        connection, name = super().accept()
        return connection, _address_of(name)

    def getsockname(self):
        return _address_of(super().getsockname())

    def getpeername(self):
        return _address_of(super().getpeername())

    def setsockopt(self, level, *option):
        if level == socket.SOL_SOCKET:
            super().setsockopt(level, *option)


def resolve_locally(host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002 - the names of socket.getaddrinfo
    """Answer in the place of `socket.getaddrinfo`. No name but localhost is known."""
    if host not in (HOST, "localhost"):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (HOST, int(port or 0)))]
