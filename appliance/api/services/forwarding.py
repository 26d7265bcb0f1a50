"""The services of forwarding: the cluster's receivers, the marks of positions, and the reports of `forward`.

Invariant: only the local socket serves AutoForwardService, because its caller chooses where the nodes connect to and
send all readings. No response holds a secret, or the path or query of a URL. Loop thread.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from hashlib import blake2b
from typing import Final
from urllib.parse import parse_qsl, urlencode, urlsplit

from msgspec.structs import replace

from appliance.alarms.notify.sender import are_on_one_machine
from appliance.api import validate
from appliance.api.access import present_caller
from appliance.api.calls import Context, Service, deadline_ns, read_barrier
from appliance.api.services.cluster import AskPeers, peers_wait_s
from appliance.errors import ConditionFailed, InvalidArgument, PermissionDenied
from appliance.forwarding import KEY_PREFIX, ForwardStatus, database_of, failure_text, has_secret_parameter
from appliance.node.runtime import Node
from appliance.node.standby import AnyNode
from appliance.node.status.forwarding import is_overdue, statuses_in
from appliance.state.forward.listing import IsVisible, add_marks, confirm_marks, list_marks
from appliance.state.forward.receivers import StoredReceiver, delete_receiver, set_receiver
from raftberry.v1 import auto_forward_pb2, forward_marks_pb2, forward_report_pb2, reading_pb2

_USUAL_PATHS: Final = ("", "/write", "/api/v2/write", "/api/v3/write_lp")
_DATABASE_PARAMETERS: Final = ("db", "rp", "org", "orgID", "bucket")
"""These parts of a URL hold no secret. Any other may, as behind a proxy."""


class AutoForwardService(Service):
    descriptor = auto_forward_pb2.DESCRIPTOR.services_by_name["AutoForwardService"]

    def __init__(self, node: Node, ask_peers: AskPeers | None = None) -> None:
        self._node = node
        self._ask_peers = ask_peers

    async def GetAutoForward(
        self, request: auto_forward_pb2.GetAutoForwardRequest, context: Context
    ) -> auto_forward_pb2.GetAutoForwardResponse:
        node = self._node
        if request.linearizable:
            await read_barrier(node, context)
        else:
            await node.read_barrier(reading_pb2.CONSISTENCY_LOCAL, deadline_ns=None)
        present = await self._present_statuses(context)
        receivers = node.state.settings.forwarding.receivers
        now_ns = node.cluster_clock.wall_ns()
        return auto_forward_pb2.GetAutoForwardResponse(
            receivers=[
                _receiver_message(
                    receivers[name],
                    present,
                    node.forward_reports.find(name),
                    request.url,
                    now_ns,
                    is_raw=node.forward_reports.is_raw(receivers[name]),
                    unsent_twin=node.forward_reports.unsent_twin_text(name),
                )
                for name in sorted(receivers)
            ],
            allows_loopback=are_on_one_machine(node.configuration.members),
        )

    async def _present_statuses(self, context: Context) -> dict[str, ForwardStatus] | None:
        """Return the reports of the leader's forwarding process, or None if the leader does not answer."""
        node = self._node
        leader = node.status().leader
        if leader == node.name:
            return node.forward_reports.live
        if not leader or self._ask_peers is None or not node.state.settings.forwarding.receivers:
            return None
        answers = await self._ask_peers([leader], peers_wait_s(context))
        return statuses_in(answers[leader]) if leader in answers else None

    async def StartAutoForward(
        self, request: auto_forward_pb2.StartAutoForwardRequest, context: Context
    ) -> auto_forward_pb2.StartAutoForwardResponse:
        receiver = _checked_receiver(request)
        await read_barrier(self._node, context)
        table = self._node.state.settings.forwarding
        before = table.receivers.get(receiver.name)
        if request.keeps_secret:
            if before is None or not _can_keep_secret(before, receiver.url):
                raise ConditionFailed(f"{receiver.name} has no secret for this URL: nothing was changed")
            receiver = replace(receiver, token=before.token, password=before.password)
        if (
            before
            and before.position_id == receiver.position_id
            and receiver.raw in (None, self._node.forward_reports.is_raw(before))
        ):
            receiver = replace(receiver, raw=before.raw)
        response = auto_forward_pb2.StartAutoForwardResponse(
            changed=before != receiver or request.HasField("start_unix_nano"),
            had_position=table.has_position(receiver.position_id),
            has_replaced_other=before is not None and before.position_id != receiver.position_id,
            has_erased_secret=before is not None and _has_secret(before) and not _has_secret(receiver),
        )
        adopt_key = ""
        if request.adopt_name and not response.had_position:
            key = KEY_PREFIX + request.adopt_name
            if self._node.state.key(key) is not None:
                adopt_key = key
                response.has_adopted = response.changed = True
        if response.changed:
            start_ns = request.start_unix_nano if request.HasField("start_unix_nano") else None
            operation = set_receiver(
                receiver, adopt_key=adopt_key, start_ns=start_ns, reaches=request.reaches
            )
            await self._node.commit(operation, deadline_ns=deadline_ns(context))
        return response

    async def StopAutoForward(
        self, request: auto_forward_pb2.StopAutoForwardRequest, context: Context
    ) -> auto_forward_pb2.StopAutoForwardResponse:
        await read_barrier(self._node, context)
        receivers = self._node.state.settings.forwarding.receivers
        names = sorted(name for name in receivers if request.name in ("", name))
        for name in names:
            await self._node.commit(delete_receiver(name), deadline_ns=deadline_ns(context))
        return auto_forward_pb2.StopAutoForwardResponse(names=names, changed=bool(names))


class ForwardMarkService(Service):
    descriptor = forward_marks_pb2.DESCRIPTOR.services_by_name["ForwardMarkService"]

    def __init__(self, node: AnyNode) -> None:
        self._node = node

    async def AddMarks(
        self, request: forward_marks_pb2.AddMarksRequest, context: Context
    ) -> forward_marks_pb2.AddMarksResponse:
        _check_rights(request.position)
        operation = add_marks(request, present_caller().label)
        await self._node.commit(operation, deadline_ns=deadline_ns(context))
        return forward_marks_pb2.AddMarksResponse()

    async def ListMarks(
        self, request: forward_marks_pb2.ListMarksRequest, context: Context
    ) -> AsyncIterator[forward_marks_pb2.ListMarksResponse]:
        is_visible = _check_rights(request.position)
        await read_barrier(self._node, context)
        state = self._node.state
        for response in list_marks(state.marks, request, state.position.index, is_visible):
            yield response
            await asyncio.sleep(0)

    async def ConfirmMarks(
        self, request: forward_marks_pb2.ConfirmMarksRequest, context: Context
    ) -> forward_marks_pb2.ConfirmMarksResponse:
        _check_rights(request.position)
        await read_barrier(self._node, context)
        operation = confirm_marks(self._node.state.marks, request)
        size_bytes = operation.ByteSize()
        await self._node.commit(operation, deadline_ns=deadline_ns(context))
        return forward_marks_pb2.ConfirmMarksResponse(size_bytes=size_bytes)


def _check_rights(position: forward_marks_pb2.ForwardPosition) -> IsVisible | None:
    """Check that the caller may use a position, and return the test for the series that it may read."""
    caller = present_caller()
    if not position.HasField("id"):
        caller.check_key_write(KEY_PREFIX + validate.name("position.name", position.name))
    elif caller.label != "local":
        raise PermissionDenied(
            "only the local socket serves the positions of auto-forward: nothing was changed"
        )
    globs = (
        validate.pattern("position.sensor", position.sensor),
        validate.pattern("position.metric", position.metric),
    )
    return caller.check_read(*globs)


class ForwardReportService(Service):
    descriptor = forward_report_pb2.DESCRIPTOR.services_by_name["ForwardReportService"]

    def __init__(self, node: AnyNode) -> None:
        self._node = node

    async def ReportForward(self, request: forward_report_pb2.ReportForwardRequest, context: Context) -> None:
        name = validate.name("name", request.name)
        status = ForwardStatus.of(request.status)
        # Its position needs this right already, and no other token may speak for it.
        present_caller().check_key_write(KEY_PREFIX + name)
        self._node.check_in_service()
        assert isinstance(self._node, Node)
        reports = self._node.forward_reports
        with reports.reported(name, reports.in_cluster_time(status, request.now_unix_nano)):
            await context.write(forward_report_pb2.ReportForwardResponse())
            # The end of the call cancels this task.
            await asyncio.Future()


def _checked_receiver(request: auto_forward_pb2.StartAutoForwardRequest) -> StoredReceiver:
    """Return the receiver of a request. Raises InvalidArgument, whose text holds nothing of the URL."""
    options = request.options
    try:
        parts = urlsplit(request.url)
        is_url = bool(parts.hostname) and parts.port != 0 and not parts.password
    except ValueError:
        is_url = False
    if not is_url:
        raise InvalidArgument("url", "it is not like https://HOST:8086/write?db=NAME")
    if not (request.token + request.url).isprintable():
        raise InvalidArgument("token", "it or the URL has a control character")
    if not all(tag.isprintable() and all(tag.partition("=")) for tag in options.tags):
        raise InvalidArgument("tags", "each is NAME=VALUE")
    if request.ca:
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=request.ca)
        except (ssl.SSLError, ValueError, TypeError) as error:
            raise InvalidArgument("ca", "it holds no certificate in PEM") from error
    name = validate.name("name", request.name)
    digest = blake2b(f"{name}\0{request.destination}".encode(), digest_size=8).digest()
    receiver = StoredReceiver(
        name=name,
        url=request.url,
        token=request.token,
        password=request.password,
        ca=request.ca,
        sensor=options.sensor or "*",
        metric=options.metric or "*",
        tags=tuple(sorted(options.tags)),
        as_written=options.as_written,
        interval_nano=options.interval_nano,
        position_id=int.from_bytes(digest),
        raw=options.raw if options.HasField("raw") else None,
    )
    return StoredReceiver.of(receiver.message())


def _can_keep_secret(receiver: StoredReceiver, url: str) -> bool:
    """Return whether a stored token or password may go to a URL. Behind a proxy, any other may be another server."""
    return url == receiver.url and bool(receiver.token or receiver.password)


def _has_secret(receiver: StoredReceiver) -> bool:
    return bool(receiver.token or receiver.password) or has_secret_parameter(urlsplit(receiver.url).query)


def _database(url: str) -> str:
    try:
        parts = urlsplit(url)
    except ValueError:
        raise InvalidArgument("url", "it is not like https://HOST:8086/write?db=NAME") from None
    return database_of(parts.path, parts.query)


def _public_url(receiver: StoredReceiver) -> str:
    parts = urlsplit(receiver.url)
    path = parts.path if parts.path.rstrip("/") in _USUAL_PATHS else "/..."
    query = urlencode([pair for pair in parse_qsl(parts.query) if pair[0] in _DATABASE_PARAMETERS])
    return f"{receiver.address}{path}?{query}".removesuffix("?")


def _receiver_message(
    receiver: StoredReceiver,
    present: dict[str, ForwardStatus] | None,
    stored: ForwardStatus | None,
    url: str,
    now_ns: int,
    *,
    is_raw: bool,
    unsent_twin: str,
) -> auto_forward_pb2.ForwardReceiver:
    current = present.get(receiver.name) if present else None
    status = current or stored
    stale = None if current else stored
    return auto_forward_pb2.ForwardReceiver(
        name=receiver.name,
        address=receiver.address,
        public_url=_public_url(receiver),
        options=auto_forward_pb2.ForwardOptions(
            sensor=receiver.sensor,
            metric=receiver.metric,
            tags=receiver.tags,
            as_written=receiver.as_written,
            interval_nano=receiver.interval_nano,
            raw=is_raw or None,
        ),
        has_ca=bool(receiver.ca),
        ca=receiver.ca,
        has_database=bool(url) and _database(url) == _database(receiver.url),
        can_keep_secret=_can_keep_secret(receiver, url),
        unsent_twin=unsent_twin,
        status=status.message() if status else None,
        last_error=failure_text(status) if status else "",
        is_overdue=current is not None and is_overdue(current, now_ns, receiver.interval_nano),
        is_stale=present is None or stale is not None,
        stale_unix_nano=max(
            stale.last_success_unix_nano, stale.failed_unix_nano, stale.waiting_since_unix_nano
        )
        if stale
        else 0,
    )
