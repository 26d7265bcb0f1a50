"""What a protocol for sending readings must do, and how it says that a node has refused them."""

from __future__ import annotations

import abc
import fnmatch
import json
import unicodedata
from collections.abc import Iterable, Sequence

from client_source.clock import ClusterTime
from client_source.columns import Column
from client_source.series import names_of


class Unreachable(Exception):
    """No node took the readings. They may be sent again as they are."""


class TokenRejected(Unreachable):
    """The token is missing, revoked or expired, or may write nothing. The readings are kept until it is replaced."""


class Refused(Exception):
    """The node will never take these readings together: they are too many, or at least one is wrong.

    If the transport knows which, `division` has the refused readings and the others.
    """

    def __init__(self, reason: object, division: tuple[list[Column], list[Column]] | None = None) -> None:
        super().__init__(reason)
        self.division = division


class SeriesRefused(Refused):
    """The node takes no reading of at least one of these columns."""


class Forbidden(SeriesRefused):
    """The node refuses a series for a reason that the owner can remove, such as the scope of the token."""


class Unsendable(Forbidden):
    """Only another transport can send these readings. That says nothing about the others of their series."""


class Transport(abc.ABC):
    """A protocol that brings readings to the nodes."""

    grace_s = 0.0
    """How much longer than its timeout `close` waits for an answer, rather than report the readings as lost."""

    @abc.abstractmethod
    def size_of(self, column: Column) -> int:
        """Return about how many bytes a column takes in a request."""

    @abc.abstractmethod
    def send(self, request: list[Column]) -> None:
        """Store readings on a majority, or raise Unreachable or Refused. A retry passes the same list."""

    def cluster_time(self) -> ClusterTime | None:
        """Ask a node for the cluster's time. Return None if it reports none, and raise Unreachable as `send` would."""
        return None

    def finish(self, timeout_s: float) -> None:  # noqa: B027 - optional
        """Wait up to `timeout_s` for background work that `close` would cancel."""

    @abc.abstractmethod
    def close(self) -> None:
        """Close the connections. Any thread may call this."""


def divide_by_scopes(
    request: list[Column], scopes: Sequence[str] | None
) -> tuple[list[Column], list[Column]] | None:
    """Return the columns that a token's scopes rule out and the others, or None if that rules out none.

    Halving takes two requests for each forbidden series, which would use up the rate of a token.
    """
    if scopes is None:
        return None

    def spellings(text: str) -> set[str]:
        return {text, unicodedata.normalize("NFC", text), unicodedata.normalize("NFD", text)}

    patterns = [one for scope in scopes for one in spellings(scope if "/" in scope else f"{scope}/*")]
    outside, inside = [], []
    for column in request:
        names = spellings("/".join(names_of(column.series)))
        if any(fnmatch.fnmatchcase(name, pattern) for name in names for pattern in patterns):
            inside.append(column)
        else:
            outside.append(column)
    return (outside, inside) if outside else None


def united_scopes(answers: Iterable[list[str] | None]) -> list[str] | None:
    """Return the scopes that any node grants a token, or None if those of one node are not known."""
    united = []
    for scopes in answers:
        if scopes is None:
            return None
        united += scopes
    return list(dict.fromkeys(united))


def scopes_in_field(field: str) -> list[str] | None:
    """Return the scopes in the field of a refusal, a list in JSON. It is null if they are too long to be sent."""
    try:
        scopes = json.loads(field)
    except ValueError:
        return None
    return scopes if isinstance(scopes, list) and all(isinstance(scope, str) for scope in scopes) else None
