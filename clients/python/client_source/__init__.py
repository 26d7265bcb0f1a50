"""Write sensor readings to a Raftberry cluster, and keep them while it cannot be reached.

    from raftberry_client import Writer

    with Writer(["pi-1.local", "pi-2.local"], token="rbt1_...") as writer:
        writer.write("greenhouse", temperature=21.5, humidity=61)

Standard library only, Python 3.9 or newer. This file may be copied beside a program, so it holds all of these parts:

    Writer -> Outbox -> Backlog (Queue in memory, Spool on disk) -> Delivery -> HttpTransport

A `Watchdog` ends the wait at a node that hangs, and `ProcessHooks` closes each `Outbox` when the program ends. The
package raftberry_grpc extends these parts for gRPC.
"""

__version__ = "0.11.0"
