"""Lets a program that imports the SDK use upstream's grpcio, from the package python3-grpcio-raftberry.

Debian 13's build hangs in its handler for forks, where it waits for its thread pool. `grpc_init` registers that handler
whatever the settings are (`RegisterForkHandlers` in src/core/lib/surface/init.cc), so only another build avoids it.
"""

from __future__ import annotations

import os
import sys
from importlib.machinery import EXTENSION_SUFFIXES
from typing import Final

DEBIAN_FOLDER: Final = "/usr/lib/python3/dist-packages"
PACKAGED_FOLDER: Final = f"/usr/lib/python3-grpcio-raftberry/{EXTENSION_SUFFIXES[0].split('.')[1]}"
"""It ends with the ABI, such as cpython-313-aarch64-linux-gnu. So it is missing for a Python that cannot load it."""


def prefer_packaged_grpc() -> None:
    """Put the package just before Debian's libraries. A grpcio that the user has installed stays ahead of both."""
    if DEBIAN_FOLDER in sys.path and PACKAGED_FOLDER not in sys.path and os.path.isdir(PACKAGED_FOLDER):
        sys.path.insert(sys.path.index(DEBIAN_FOLDER), PACKAGED_FOLDER)


def remedy() -> str:
    """Return what the owner of a program that runs with Debian's build can do to get upstream's."""
    if os.path.isdir(PACKAGED_FOLDER):
        return "Make `import raftberry_grpc` the program's first import: it then gets a gRPC that can fork"
    by_pip = (
        "`python3 -m venv --system-site-packages ~/sensor && ~/sensor/bin/pip install --upgrade grpcio`, "
        "and run the program with ~/sensor/bin/python"
    )
    if sys.maxsize < 2**32:
        return f"Type {by_pip}"
    return (
        "Type `sudo apt install ./python3-grpcio-raftberry_*.deb` in the folder with Raftberry's packages. "
        f"Or type {by_pip}"
    )
