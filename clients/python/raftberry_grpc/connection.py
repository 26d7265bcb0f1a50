"""Sends calls to the first of several endpoints that answers.

Invariant: a request that is not repeatable is sent to a second endpoint only if the first one refused it without
effect (NotApplied) or was never connected. Used from one thread; gRPC's own threads stay hidden.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final, Protocol, TypeVar

import grpc
from google.protobuf.message import Message

from raftberry_grpc import errors, failures
from raftberry_grpc.authority import WrongAuthority
from raftberry_grpc.channels import Option, connect_timeout
from raftberry_grpc.credentials import NO_CREDENTIALS, ClientCredentials
from raftberry_grpc.endpoints import DefaultEndpoint, default_endpoint
from raftberry_grpc.reasons import EARLY_TOKEN, NO_PLAINTEXT, is_absence, reason_of

Result = TypeVar("Result")
Request = TypeVar("Request", bound=Message)
Response = TypeVar("Response", bound=Message)

MESSAGE_BYTES_MAX: Final = 4 << 20
"""The largest request that a node takes."""

CONNECT_TIMEOUT_S: Final = 2.0
"""The timeout for a connection. A running node accepts within milliseconds; a machine that is off never answers."""

ROUND_PAUSE_S: Final = 0.1
"""The pause between two rounds over all endpoints, while the cluster elects a leader."""

ROUND_S_MIN: Final = 2.0
"""The least remaining time for which another round starts.

With less, a slow node would time out, and turn a clear refusal into an unknown outcome.
"""

SLOW_LINK_BYTES_PER_S: Final = 10_000
"""An unattended call gets the time to send its request at this rate. Otherwise a large one might fail at each retry."""

_ABORTED: Final = "the connection was closed"
_HEALTH_CHECK: Final = "/grpc.health.v1.Health/Check"

_OPTIONS: Final[tuple[Option, ...]] = (
    ("grpc.max_receive_message_length", 2 * MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", 2 * MESSAGE_BYTES_MAX),
    ("grpc.initial_reconnect_backoff_ms", 100),
    connect_timeout(CONNECT_TIMEOUT_S),
    ("grpc.max_reconnect_backoff_ms", 1_000),
)


class Method(Protocol[Request, Response]):
    """A gRPC method. Those of the commands have generated messages, and those of the SDK loaded ones."""

    name: str
    path: str
    request: type[Request]
    response: type[Response]

    @property
    def is_read(self) -> bool: ...


class Connection:
    """A lazy client for several endpoints, with one channel each. The endpoint that answered last is tried first."""

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        timeout_s: float = 10.0,
        credentials: ClientCredentials = NO_CREDENTIALS,
        waits_for_node: bool = False,
        is_unattended: bool = False,
    ) -> None:
        """Store the settings, without connecting.

        With `waits_for_node`, calls retry for all of `timeout_s` even if nothing listens. Otherwise they fail at once.
        If it `is_unattended`, no node can keep a call from the others. A silent one gets half of `timeout_s`, and one
        of another cluster is passed over.
        """
        assert endpoints
        self.metadata = credentials.metadata()
        """The metadata that is sent with each call."""

        self.credentials = credentials
        self.endpoints = tuple(endpoints)
        self.timeout_s = timeout_s
        self.waits_for_node = waits_for_node
        self.is_unattended = is_unattended
        self.is_aborted = False
        self._channels: dict[str, grpc.Channel] = {}
        self._first = 0

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def clone(self, endpoints: Sequence[str] = (), *, timeout_s: float | None = None) -> Connection:
        """Return a separate connection with the same settings, except those given. Each thread needs its own."""
        return Connection(
            endpoints or self.endpoints,
            timeout_s=self.timeout_s if timeout_s is None else timeout_s,
            credentials=self.credentials,
            waits_for_node=self.waits_for_node,
            is_unattended=self.is_unattended,
        )

    def close(self) -> None:
        for endpoint in list(self._channels):
            self.forget(endpoint)

    def abort(self) -> None:
        """End the running call, and refuse further ones. Unlike the other methods, any thread may call this."""
        self.is_aborted = True
        self.close()

    def call(
        self, method: Method[Request, Response], request: Request, *, is_repeatable: bool = True
    ) -> Response:
        """Make a unary call, and fail over between endpoints for up to `timeout_s`.

        If it is not `is_repeatable`, it is retried only after an attempt that certainly had no effect.
        """
        sending_s = request.ByteSize() / SLOW_LINK_BYTES_PER_S if self.is_unattended else 0.0

        def attempt(endpoint: str, timeout_s: float) -> Response:
            return self.call_at(endpoint, method, request, timeout_s=timeout_s + sending_s)

        return self._with_failover(attempt, is_repeatable=is_repeatable)

    def call_at(
        self, endpoint: str, method: Method[Request, Response], request: Request, *, timeout_s: float
    ) -> Response:
        """Make a unary call to one endpoint, without retry or failover."""
        size_bytes = request.ByteSize()
        if size_bytes > MESSAGE_BYTES_MAX:
            raise errors.InvalidArgument(
                "request",
                f"{size_bytes} bytes; a message has at most {MESSAGE_BYTES_MAX}; send less at once",
            )
        with self._translating_errors(endpoint, method):
            call: grpc.UnaryUnaryMultiCallable[Request, Response] = self.ready_channel(endpoint).unary_unary(
                method.path, method.request.SerializeToString, method.response.FromString
            )
            return call(request, timeout=timeout_s, metadata=self.metadata)

    def collect(self, method: Method[Request, Response], request: Request) -> list[Response]:
        """Read a finite server stream into a list. If it breaks, start over at the next endpoint."""

        def attempt(endpoint: str, _: float) -> list[Response]:
            return list(self.stream_at(endpoint, method, request))

        return self._with_failover(attempt, is_repeatable=True)

    def stream(self, method: Method[Request, Response], request: Request) -> Iterator[Response]:
        """Yield the responses of a server stream as they arrive. Failover happens only before the first response."""

        def attempt(endpoint: str, _: float) -> tuple[list[Response], Iterator[Response]]:
            responses = self.stream_at(endpoint, method, request)
            first = next(responses, None)
            return ([] if first is None else [first]), responses

        head, rest = self._with_failover(attempt, is_repeatable=True)
        yield from head
        yield from rest

    def stream_at(
        self, endpoint: str, method: Method[Request, Response], request: Request
    ) -> Iterator[Response]:
        """Yield the responses of a server stream from one endpoint. Closing the iterator cancels the call."""
        with self._translating_errors(endpoint, method):
            # A stream has no deadline, so a node that has fallen silent would hold it until a keepalive fails.
            channel = self.ready_channel(endpoint, must_probe=self.is_unattended)
            open_stream: grpc.UnaryStreamMultiCallable[Request, Response] = channel.unary_stream(
                method.path, method.request.SerializeToString, method.response.FromString
            )
            call = open_stream(request, metadata=self.metadata)
            try:
                yield from call
            finally:
                call.cancel()

    def ready_channel(self, endpoint: str, *, must_probe: bool = False) -> grpc.Channel:
        """Return the cached channel to an endpoint, or open and probe one.

        Raises Unreachable before a request is sent.
        """
        channel = self._channels.get(endpoint)
        if (channel is None or must_probe) and not self.is_aborted:
            try:
                present = default_endpoint() if isinstance(endpoint, DefaultEndpoint) else endpoint
                channel = channel or self.credentials.channel(present, _OPTIONS)
            except WrongAuthority as error:
                # One machine that was set up anew must not keep a sensor from the others.
                if self.is_unattended:
                    raise failures.Unreachable(str(error)) from error
                raise
            # With only one endpoint, a busy node gets the whole timeout.
            timeout_s = (
                CONNECT_TIMEOUT_S if len(self.endpoints) > 1 else max(CONNECT_TIMEOUT_S, self.timeout_s)
            )
            self._channels[endpoint] = channel
            details = _probe(channel, timeout_s)
            if details is not None:
                self.forget(endpoint)
                raise self._unreachable(endpoint, details)
        if channel is None or self.is_aborted:
            self.close()
            raise failures.NotServed(_ABORTED)
        return channel

    def forget(self, endpoint: str) -> None:
        """Close an endpoint's channel, so that the next call reconnects."""
        channel = self._channels.pop(endpoint, None)
        if channel is not None:
            channel.close()

    def in_order(self) -> list[str]:
        """Return the endpoints in the order in which they are tried, starting with the preferred one."""
        return [*self.endpoints[self._first :], *self.endpoints[: self._first]]

    def prefer(self, endpoint: str) -> None:
        """Try this endpoint first from now on."""
        self._first = self.endpoints.index(endpoint)

    def prefer_after(self, endpoint: str) -> None:
        """Try the endpoint after this one first from now on, since this one has failed."""
        self._first = (self.endpoints.index(endpoint) + 1) % len(self.endpoints)

    def _unreachable(self, endpoint: str, details: str) -> failures.Unreachable:
        reason = reason_of(details, is_encrypted=self.credentials.is_encrypted(endpoint))
        if reason == NO_PLAINTEXT and self.credentials.token:
            reason = EARLY_TOKEN
        kind = failures.NodeAbsent if is_absence(details) else failures.Unreachable
        return kind(f"{endpoint}: {reason}")

    @contextmanager
    def _translating_errors(self, endpoint: str, method: Method[Request, Response]) -> Iterator[None]:
        try:
            yield
        except grpc.RpcError as error:
            raise self._translate_error(error, endpoint, method) from error
        except ValueError as error:
            # gRPC's answer to a call on a channel that was just closed.
            if self.is_aborted:
                raise failures.NotServed(_ABORTED) from error
            raise

    def _translate_error(
        self, call: grpc.RpcError, endpoint: str, method: Method[Request, Response]
    ) -> errors.RaftberryError:
        assert isinstance(call, grpc.Call)
        if call.code() is grpc.StatusCode.UNIMPLEMENTED:
            return failures.no_such_method(endpoint, method.name)
        error = failures.from_call(call, endpoint, is_read=method.is_read)
        if isinstance(error, errors.OutcomeUnknown):
            self.forget(endpoint)
            # A node that starts answers the probe, and closes its port once more before it serves.
            if failures.was_never_sent(call):
                return self._unreachable(endpoint, call.details() or "")
        return error

    def _with_failover(self, attempt: Callable[[str, float], Result], *, is_repeatable: bool) -> Result:
        """Call `attempt(endpoint, timeout_s)` on each endpoint, in rounds, until one succeeds or time runs out."""
        deadline = time.monotonic() + self.timeout_s
        ambiguous: errors.RaftberryError | None = None
        waits_for_node = self.waits_for_node
        while True:
            refusals: list[errors.RaftberryError] = []
            for endpoint in self.in_order():
                # Past the deadline, the remaining endpoints of the round still get a brief chance.
                remaining_s = max(0.05, deadline - time.monotonic())
                if self.is_unattended and len(self.endpoints) > 1:
                    remaining_s = self.timeout_s / 2
                try:
                    result = attempt(endpoint, remaining_s)
                except errors.RaftberryError as error:
                    # The node raises these before deduplication, so they say nothing about the earlier attempt.
                    if ambiguous and isinstance(error, (failures.NotServed, errors.PermissionDenied)):
                        raise _final_error([error], ambiguous) from error
                    if not may_try_elsewhere(error, is_repeatable=is_repeatable):
                        raise
                    refusals.append(error)
                    if error.leaves_doubt:
                        ambiguous = error
                else:
                    self.prefer(endpoint)
                    return result
            is_late = time.monotonic() + ROUND_PAUSE_S + min(ROUND_S_MIN, self.timeout_s / 2) >= deadline
            # A node that has refused this call while it founds or joins closes its ports once before it serves.
            waits_for_node |= ambiguous is None and not _are_all_unreachable(refusals)
            may_start = waits_for_node and any(isinstance(one, failures.NodeAbsent) for one in refusals)
            if is_late or (_are_all_unreachable(refusals) and not may_start):
                raise _final_error(refusals, ambiguous)
            time.sleep(ROUND_PAUSE_S)


def may_try_elsewhere(error: errors.RaftberryError, *, is_repeatable: bool) -> bool:
    """Return whether another endpoint or a later attempt may succeed without applying the request twice."""
    if isinstance(error, (errors.NoLeader, errors.Quarantined, errors.Overloaded)):
        return not isinstance(error, errors.SeriesLimitReached) and "limit" not in error.fields
    return isinstance(error, errors.OutcomeUnknown) and is_repeatable


def _probe(channel: grpc.Channel, timeout_s: float) -> str | None:
    """Send a health check. Return gRPC's error message if the node does not answer, or None for any answer.

    A call is needed, because a stopped process still accepts connections. gRPC's own watch of a channel would cost a
    thread and 0.2 s.
    """
    check: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(_HEALTH_CHECK, bytes, bytes)
    try:
        check(b"", timeout=timeout_s)
    except grpc.RpcError as error:
        assert isinstance(error, grpc.Call)
        if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
            return f"no answer within {timeout_s:g} s; check its power, its load, and cable and firewalls between"
        if error.code() is grpc.StatusCode.UNAVAILABLE:
            return error.details() or ""
    return None


def _are_all_unreachable(refusals: list[errors.RaftberryError]) -> bool:
    return all(isinstance(refusal, failures.Unreachable) for refusal in refusals)


def _final_error(
    refusals: list[errors.RaftberryError], ambiguous: errors.RaftberryError | None
) -> errors.RaftberryError:
    """Choose the error to raise after the last round of attempts.

    `ambiguous` is the error of an earlier attempt that may have been applied. The result then reports an unknown
    outcome too.
    """
    error = _most_informative(refusals)
    if ambiguous is None or error.leaves_doubt:
        return error
    return failures.Unfinished(f"{ambiguous}; another attempt failed too: {error}")


def _most_informative(refusals: list[errors.RaftberryError]) -> errors.RaftberryError:
    """Return the first error from a node that answered. If none did, combine the connection errors."""
    if all(isinstance(one.__cause__, WrongAuthority) for one in refusals):
        return WrongAuthority(str(refusals[0]))
    if _are_all_unreachable(refusals):
        return failures.no_node_answers([str(refusal) for refusal in refusals])
    return next(one for one in refusals if not isinstance(one, failures.Unreachable))
