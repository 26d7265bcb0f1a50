"""Write sensor readings to a Raftberry cluster by gRPC, and read them back.

    from raftberry_grpc import Client

    with Client(["pi-1.local", "pi-2.local"], token="rbt1_...") as client:
        client.write("pump", {"bar": 3.1, "starts": 7})

The names in `__all__` are the API. The modules are shared with Raftberry's commands, and may change.
"""

from __future__ import annotations

import importlib
import sys
from typing import TYPE_CHECKING

from raftberry_grpc.errors import (
    ConditionFailed,
    HistoryGone,
    IndexNotReached,
    InvalidArgument,
    LockTimeout,
    NoLeader,
    NotApplied,
    NotFound,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    RaftberryError,
)
from raftberry_grpc.upstream import prefer_packaged_grpc

prefer_packaged_grpc()

# That file installs the handlers for signals, which only the main thread can do, and `Client` may be loaded in another.
if not hasattr(sys, "raftberry_handles_signals"):
    importlib.import_module("raftberry_client")

if TYPE_CHECKING:
    from raftberry_grpc.client import Client
    from raftberry_grpc.failures import NotServed
    from raftberry_grpc.locks import Lock
    from raftberry_grpc.queries import Query
    from raftberry_grpc.records import Caveat, Change, Entry, Reading, Undelivered
    from raftberry_grpc.watches import Watch
else:

    def __getattr__(name: str) -> object:
        """Load gRPC on first use. Every command imports the errors, and sets gRPC's environment only later."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        module = {
            "Client": "client",
            "Lock": "locks",
            "NotServed": "failures",
            "Query": "queries",
            "Watch": "watches",
        }.get(name, "records")
        return getattr(importlib.import_module(f"{__name__}.{module}"), name)


__all__ = [
    "Caveat",
    "Change",
    "Client",
    "ConditionFailed",
    "Entry",
    "HistoryGone",
    "IndexNotReached",
    "InvalidArgument",
    "Lock",
    "LockTimeout",
    "NoLeader",
    "NotApplied",
    "NotFound",
    "NotServed",
    "OutcomeUnknown",
    "Overloaded",
    "PermissionDenied",
    "Query",
    "RaftberryError",
    "Reading",
    "Undelivered",
    "Watch",
]
