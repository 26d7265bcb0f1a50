"""The former place of raftberry_grpc.credentials."""

from raftberry_grpc.credentials import ClientCredentials

__all__ = ["ClientCredentials"]
