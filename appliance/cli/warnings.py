"""Shows the node's warnings of a destructive request, which the dashboard shows too."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from appliance.cli.common import note
from appliance.errors import InvalidArgument, Overloaded, PermissionDenied
from appliance.rpc.methods import LIST_WARNINGS
from raftberry.v1.policy_pb2 import ChangeWarning
from raftberry_grpc.connection import Connection
from raftberry_grpc.failures import Unanswered


def warn_of(connection: Connection, **request: Any) -> None:
    """Print the warnings for these fields of a ListWarningsRequest."""
    show_warnings(fetch_warnings(connection, **request) or ())


def fetch_warnings(connection: Connection, **request: Any) -> list[ChangeWarning] | None:
    """Return the node's warnings. If it is too slow, say so and return None."""
    try:
        return list(connection.call(LIST_WARNINGS, LIST_WARNINGS.request(**request)).warnings)
    except (InvalidArgument, PermissionDenied):
        return []  # The request itself is refused too, and its error names the right method and field.
    except (Overloaded, Unanswered) as error:
        note(f"what else this affects is not known: {error}")
        return None


def show_warnings(warnings: Iterable[ChangeWarning]) -> None:
    for one in warnings:
        note(f"warning: {one.text}")
