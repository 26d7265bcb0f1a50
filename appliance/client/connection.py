"""The former place of raftberry_grpc.connection."""

from raftberry_grpc.connection import Connection

__all__ = ["Connection"]
