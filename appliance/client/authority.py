"""The former place of raftberry_grpc.authority."""

from raftberry_grpc.authority import WrongAuthority, _fetch_server_certificate, fetch_authority

__all__ = ["WrongAuthority", "_fetch_server_certificate", "fetch_authority"]
