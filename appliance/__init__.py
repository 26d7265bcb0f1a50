"""Raftberry: a replicated store for sensor readings.

A write is acknowledged once it is on the disks of a majority.
"""

import os
import sys

__version__ = "0.11.0"

# The SDK installs handlers for signals when it is imported, unless it finds this mark. Nodes and commands have theirs.
vars(sys)["raftberry_handles_signals"] = True

# The commands are built on clients/python. The wheel has a private copy of it, so that it shares no file with the
# package raftberry-client, and works beside any version of that. The executable has neither folder, and needs none.
_FOLDERS = (f"{__path__[0]}/_clients", f"{os.path.dirname(__path__[0])}/clients/python")
sys.path[:0] = [folder for folder in _FOLDERS if os.path.isdir(f"{folder}/raftberry_grpc")]
