"""The former place of raftberry_grpc.failures."""

from raftberry_grpc.failures import NodeAbsent, NotServed, Unanswered, Unreachable

__all__ = ["NodeAbsent", "NotServed", "Unanswered", "Unreachable"]
