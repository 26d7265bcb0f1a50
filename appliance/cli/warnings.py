"""Shows the node's warnings of a destructive request, which the dashboard shows too."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from appliance.cli.common import note
from appliance.errors import InvalidArgument, Overloaded, PermissionDenied
from appliance.rpc.methods import LIST_WARNINGS
from raftberry.v1.policy_pb2 import ChangeWarning
from raftberry_grpc.connection import Connection
from raftberry_grpc.failures import NotServed, Unanswered


def warn_of(connection: Connection, **request: Any) -> bool:
    """Print the warnings for these fields of a ListWarningsRequest. Return False if the node is too old or too slow."""
    warnings = fetch_warnings(connection, **request)
    show_warnings(warnings or ())
    return warnings is not None


def fetch_warnings(connection: Connection, **request: Any) -> list[ChangeWarning] | None:
    """Return the node's warnings. If it is too old or too slow, say so and return None."""
    try:
        return list(connection.call(LIST_WARNINGS, LIST_WARNINGS.request(**request)).warnings)
    except (InvalidArgument, PermissionDenied):
        return []  # The request itself is refused too, and its error names the right method and field.
    except (NotServed, Overloaded, Unanswered) as error:
        reason = "the node is of an earlier version" if isinstance(error, NotServed) else error
        note(f"what else this affects is not known: {reason}")
        return None


def show_warnings(warnings: Iterable[ChangeWarning]) -> None:
    for one in warnings:
        note(f"warning: {one.text}")
