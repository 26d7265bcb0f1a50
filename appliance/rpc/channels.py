"""The former place of raftberry_grpc.channels."""

from raftberry_grpc.channels import connect_timeout, keepalive

__all__ = ["connect_timeout", "keepalive"]
