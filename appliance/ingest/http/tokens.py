"""Tokens on InfluxDB's routes: where its clients put them, and refusals that fit the route. Loop thread only."""

from __future__ import annotations

import base64
import logging
from collections.abc import Callable, Mapping
from typing import Literal, Protocol

from appliance.errors import PermissionDenied, Unauthenticated
from appliance.node.access.access import Caller, TokenCaller
from appliance.node.access.token_options import advised_token
from appliance.node.interfaces import Authorizer
from appliance.util.shell import shell_command
from raftberry.internal.v1.command_pb2 import CreateToken

log = logging.getLogger(__name__)


class RequestHead(Protocol):
    """A request of Starlette, or the head of a plain one (web/server/plain_posts.py)."""

    @property
    def headers(self) -> Mapping[str, str]: ...
    @property
    def query_params(self) -> Mapping[str, str]: ...


class HttpAccess:
    """The node's check of tokens. Its refusals advise a token with the right that the route needs."""

    def __init__(self, access: Authorizer, right: Literal["read", "write"]) -> None:
        self._access = access
        self._right = right

    def authorize(self, authorization: str | None) -> Caller:
        """Return the caller that a token identifies. If the token is missing or invalid, add advice to the error."""
        try:
            return self._access.authorize(authorization)
        except Unauthenticated as error:
            # The node's messages say the reason first, and then give advice for commands.
            reason = error.message.partition("; ")[0]
            if authorization is None:
                reason = "this cluster asks for a token: send it as the password, or as `Authorization: Token TOKEN`"
            raise Unauthenticated(f"{reason}; {_how_to_get(self._right)}") from None


def check_may_write(caller: Caller) -> None:
    """Raise PermissionDenied if the caller may write no series at all. Programs test a token with an empty write."""
    if isinstance(caller, TokenCaller) and not caller.record.write:
        command = advised_token(caller.record, "--write", "*")
        raise PermissionDenied(
            f"token {caller.name} may not write: it has no --write; on a node, {command} makes one that may write all"
        )


def _how_to_get(right: str) -> str:
    command = shell_command("sudo raftberry token create NAME", options=[f"--{right}", "*"])
    return f"on a node, `{command}` makes one that may {right} all"


def authorization_of(request: RequestHead) -> str | None:
    """Return a request's token as `Bearer TOKEN`, from its Authorization header or the parameter `p`, or None.

    Cookies are ignored.
    """
    return header_authorization(request.headers, default=lambda: request.query_params.get("p", ""))


def header_authorization(headers: Mapping[str, str], default: Callable[[], str] = str) -> str | None:
    """Return the token of the Authorization header as `Bearer TOKEN`, or None. `default` stands in for that header."""
    scheme, _, credentials = headers.get("authorization", "").partition(" ")
    credentials = credentials.strip()
    match scheme.lower():
        case "bearer":
            token = credentials
        case "token":
            # InfluxDB 1 with authentication: USER:PASSWORD. No token of ours has a colon.
            token = credentials.rpartition(":")[2]
        case "basic":
            token = _password(credentials)
        case _:
            token = default()
    return f"Bearer {token}" if token else None


def _password(credentials: str) -> str:
    try:
        text = base64.b64decode(credentials, validate=True).decode()
    except ValueError:
        return ""
    return text.partition(":")[2].strip()


class WriteOnlyAccess:
    """Refuses tokens that may do more than write readings, and says in the log that they were sent.

    So an eavesdropper at a port without encryption gets no more than the right to write some series.
    """

    def __init__(self, access: Authorizer) -> None:
        self._access = access
        self._named: set[str] = set()
        """Tokens that the log has named. At most as many as the cluster has."""

    def authorize(self, authorization: str | None) -> Caller:
        """Return the caller that a token identifies.

        Raises PermissionDenied if the token may do more than write readings.
        """
        caller = self._access.authorize(authorization)
        if isinstance(caller, TokenCaller) and not _is_write_only(caller.record):
            text = (
                f"this port is not encrypted: revoke this token, make one with --write only "
                f"(`{shell_command('sudo raftberry token revoke', caller.name)}`)"
            )
            if caller.name not in self._named:
                self._named.add(caller.name)
                log.warning("a token that may do more than write readings was sent unencrypted: %s", text)
            raise PermissionDenied(text)
        return caller


def _is_write_only(record: CreateToken) -> bool:
    """Return whether the token may write readings and nothing else."""
    return bool(record.write) and not (record.read or record.key_write or record.key_read or record.operator)
