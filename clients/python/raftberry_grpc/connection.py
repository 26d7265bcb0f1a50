"""Sends calls to the first of several endpoints that answers.

Invariant: a request that is not repeatable is sent to a second endpoint only if the first one refused it without
effect (NotApplied) or was never connected. Used from one thread; those that connect and watch stay hidden.

After a failure that another node might not have, the endpoints are looked up anew, and the next address is tried.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, Protocol, TypeVar

import grpc
from google.protobuf.message import Message

from raftberry_client import PROMPT, Haste, Watchdog
from raftberry_grpc import errors, failures
from raftberry_grpc.authority import WrongAuthority
from raftberry_grpc.channels import QUICK_RECONNECT_OPTION, Option, connect_timeout
from raftberry_grpc.credentials import NO_CREDENTIALS, ClientCredentials
from raftberry_grpc.endpoints import UNIX_PREFIX, DefaultEndpoint, chosen_now
from raftberry_grpc.forks import call_in_progress, note_closed, note_opened
from raftberry_grpc.reasons import EARLY_TOKEN, NO_PLAINTEXT, is_absence, is_lasting, reason_of
from raftberry_grpc.refusals import ROUND_PAUSE_S, Backoff, Refusals
from raftberry_grpc.rounds import Rounds
from raftberry_grpc.watchdog import HEALTH_CHECK, GrpcChecker

if TYPE_CHECKING:
    from raftberry_grpc.members import Members

Result = TypeVar("Result")
Request = TypeVar("Request", bound=Message)
Response = TypeVar("Response", bound=Message)

MESSAGE_BYTES_MAX: Final = 4 << 20
"""The largest request that a node takes."""

CONNECT_TIMEOUT_S: Final = 2.0
SLOW_CONNECT_TIMEOUT_S: Final = 5.0
"""The least and the most time for a connection. With TLS it takes four round trips, and over a mobile link or a
satellite each may take a second. A machine that is off never answers."""

ROUND_S_MIN: Final = 2.0
"""The least remaining time for which another round starts.

With less, a slow node would time out, and turn a clear refusal into an unknown outcome.
"""

SLOW_LINK_BYTES_PER_S: Final = 10_000
"""An unattended call gets the time to send its request at this rate. Otherwise a large one might fail at each retry."""

_ABORT_WAIT_S: Final = 1.0
_ABORTED: Final = "the connection was closed"

_OPTIONS: Final[tuple[Option, ...]] = (
    ("grpc.max_receive_message_length", 2 * MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", 2 * MESSAGE_BYTES_MAX),
    QUICK_RECONNECT_OPTION,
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
        user_agent: str = "",
        members: Members | None = None,
        skips_silent: bool = False,
    ) -> None:
        """Store the settings, without connecting.

        With `waits_for_node`, calls retry for all of `timeout_s` even if nothing listens. Otherwise they fail at once.
        If it `is_unattended`, no node can keep a call from the others. Each gets half of `timeout_s`, and one
        of another cluster is passed over. The `members` are tried after the `endpoints` have failed.
        If it `skips_silent`, a member that has timed out is not awaited until it has answered some connection.
        """
        assert endpoints
        self.credentials = credentials
        self.endpoints = tuple(endpoints)
        self.timeout_s = timeout_s
        self.waits_for_node = waits_for_node
        self.is_unattended = is_unattended
        self._user_agent = user_agent
        self.members = members
        self._skips_silent = skips_silent
        self.is_aborted = False
        self.preferred = endpoints[0]
        """The node that has answered last, as a message names it."""

        self._channels: dict[str, grpc.Channel] = {}
        self._failures: dict[str, BaseException] = {}
        """Why an address that a round has offered could not be connected. Its call raises that."""

        self._names: dict[str, str] = {}
        """The endpoint of each address."""

        self._rounds = Rounds(
            endpoints,
            self._connect,
            timeout_s,
            silent=members.silent if members else None,
            skips_silent=skips_silent,
        )
        self._backoff = Backoff()
        self._watchdog = Watchdog(
            GrpcChecker(self._open_channel), lambda: (*self.endpoints, *self._rounds.learned)
        )

    @property
    def metadata(self) -> tuple[tuple[str, str], ...]:
        """The metadata that is sent with each call."""
        return self.credentials.metadata()

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def clone(
        self,
        endpoints: Sequence[str] = (),
        *,
        timeout_s: float | None = None,
        members: Members | None = None,
        skips_silent: bool = False,
    ) -> Connection:
        """Return a separate connection with the same settings, except those given. Each thread needs its own."""
        return Connection(
            endpoints or self.endpoints,
            timeout_s=self.timeout_s if timeout_s is None else timeout_s,
            credentials=self.credentials,
            waits_for_node=self.waits_for_node,
            is_unattended=self.is_unattended,
            user_agent=self._user_agent,
            members=members or self.members,
            skips_silent=skips_silent or self._skips_silent,
        )

    def close(self) -> None:
        for endpoint in list(self._channels):
            self.forget(endpoint)

    def abort(self) -> None:
        """End the running call, and refuse further ones. Unlike the other methods, any thread may call this."""
        self.is_aborted = True
        self._rounds.abort()
        self.close()

    def call(
        self, method: Method[Request, Response], request: Request, *, is_repeatable: bool = True
    ) -> Response:
        """Make a unary call, and fail over between endpoints for up to `timeout_s`.

        If it is not `is_repeatable`, it is retried only after an attempt that certainly had no effect.
        """
        size_bytes = request.ByteSize()
        sending_s = size_bytes / SLOW_LINK_BYTES_PER_S if self.is_unattended else 0.0

        def attempt(endpoint: str, timeout_s: float) -> Response:
            return self.call_at(endpoint, method, request, timeout_s=timeout_s + sending_s)

        return self._with_failover(attempt, is_repeatable=is_repeatable, size_bytes=size_bytes)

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
            channel = self.ready_channel(endpoint)
            call: grpc.UnaryUnaryMultiCallable[Request, Response] = channel.unary_unary(
                method.path, method.request.SerializeToString, method.response.FromString
            )
            began_s = time.monotonic()
            response = call(request, timeout=timeout_s, metadata=self.metadata)
            self._watchdog.note_answer(channel, time.monotonic() - began_s)
            return response

    def collect(self, method: Method[Request, Response], request: Request) -> list[Response]:
        """Read a finite server stream into a list. If it breaks, start over at the next endpoint."""

        def attempt(endpoint: str, _: float) -> list[Response]:
            return list(self.stream_at(endpoint, method, request))

        return self._with_failover(attempt, is_repeatable=True, is_stream=True)

    def stream(self, method: Method[Request, Response], request: Request) -> Iterator[Response]:
        """Yield the responses of a server stream as they arrive. Failover happens only before the first response."""

        def attempt(endpoint: str, _: float) -> tuple[list[Response], Iterator[Response]]:
            responses = self.stream_at(endpoint, method, request)
            first = next(responses, None)
            return ([] if first is None else [first]), responses

        head, rest = self._with_failover(attempt, is_repeatable=True, is_stream=True)
        yield from head
        try:
            yield from rest
        except errors.OutcomeUnknown:
            self.pass_over()
            raise

    def stream_at(
        self, endpoint: str, method: Method[Request, Response], request: Request
    ) -> Iterator[Response]:
        """Yield the responses of a server stream from one endpoint. Closing the iterator cancels the call."""
        with self._translating_errors(endpoint, method):
            channel = self.ready_channel(endpoint)
            open_stream: grpc.UnaryStreamMultiCallable[Request, Response] = channel.unary_stream(
                method.path, method.request.SerializeToString, method.response.FromString
            )
            call = open_stream(request, metadata=self.metadata)
            try:
                yield from call
            finally:
                call.cancel()

    @contextmanager
    def watching(self, address: str, haste: Haste | None = PROMPT) -> Iterator[None]:
        """End the block's repeatable call with OutcomeUnknown if this address of a round hangs and another does not.

        The round then offers that other one next.
        """
        channel = self._channels.get(address)
        if haste is None or channel is None or not (self._rounds.has_choice or self._rounds.learned):
            yield
            return
        wait = self._watchdog.begin(address, channel, haste)
        kind = failures.Unfinished
        try:
            try:
                yield
            finally:
                self._watchdog.end()
                if wait.better:
                    self.forget(address)
                    self._rounds.prefer(wait.better.endpoint, wait.better.address)
        except (errors.OutcomeUnknown, ValueError) as error:
            # ValueError is gRPC's answer to a call on a channel that was just closed.
            if not wait.better:
                raise
            kind = failures.Unanswered if isinstance(error, failures.Unanswered) else kind
        if wait.better:
            name = _shown(self._names.get(address, address), address)
            raise kind(f"{name}: the node has stopped answering, or has lost its majority")

    def round(self, refusals: Refusals, *, is_stream: bool = False) -> Iterator[str]:
        """Yield each node's address once, for `call_at` or `stream_at`. The caller adds its errors to `refusals`."""
        # A stream has no deadline, so a node that has fallen silent would hold it until a keepalive fails.
        must_probe = is_stream and self.is_unattended
        if self.members:
            self.members.is_wanted = True
            self._rounds.learn(self.members.endpoints)
            for address, endpoint in list(self._names.items()):
                if endpoint not in (*self.endpoints, *self._rounds.learned):
                    del self._names[address]
                    self.forget(address)
        offers = self._rounds.offers(
            is_ready=lambda address: address in self._channels and not must_probe,
            is_patient=lambda: refusals.is_patient,
            is_denied=lambda: refusals.is_denied,
        )
        for endpoint, address, failure in offers:
            self._names[address] = endpoint
            self._failures = {address: failure} if failure else {}
            refusals.endpoint = endpoint
            yield address
        if self.is_aborted:
            raise failures.NotServed(_ABORTED)

    def ready_channel(self, endpoint: str) -> grpc.Channel:
        """Return the cached channel to an endpoint, or open and probe one.

        Raises Unreachable before a request is sent.
        """
        if (failure := self._failures.pop(endpoint, None)) and not self.is_aborted:
            raise failure
        channel = self._channels.get(endpoint) or self._connect(endpoint, endpoint)
        self._check_not_aborted()
        return channel

    def _connect(self, endpoint: str, address: str) -> grpc.Channel:
        """Probe the channel to an address, and open it first if there is none. Each address has its own thread."""
        self._check_not_aborted()
        connect_s = self._connect_s
        name = _shown(endpoint, address)
        try:
            channel = self._channels.get(address) or self._open_channel(address)
        except errors.RaftberryError as error:
            error.args = (str(error).replace(address, name, 1),)
            # One machine that was set up anew must not keep a sensor from the others.
            if isinstance(error, WrongAuthority) and self.is_unattended:
                raise failures.Unreachable(str(error)) from error
            # Nor must whatever has a member's address by now.
            if endpoint in self._rounds.learned and not isinstance(error, failures.Unreachable):
                raise failures.Unreachable(str(error)) from error
            raise
        note_opened(channel)
        self._channels[address] = channel
        self._check_not_aborted()
        # With only one endpoint, a busy node gets the whole timeout.
        is_only = len(self.endpoints) == 1 and endpoint not in self._rounds.learned
        began_s = time.monotonic()
        details = _probe(channel, max(connect_s, self.timeout_s) if is_only else connect_s)
        if details is not None:
            self.forget(address)
            self._check_not_aborted()
            raise self._unreachable(name, details)
        self._watchdog.note_answer(channel, time.monotonic() - began_s)
        return channel

    @property
    def _connect_s(self) -> float:
        return min(max(CONNECT_TIMEOUT_S, self.timeout_s), SLOW_CONNECT_TIMEOUT_S)

    def _open_channel(self, address: str) -> grpc.Channel:
        options = (*_OPTIONS, connect_timeout(self._connect_s), ("grpc.primary_user_agent", self._user_agent))
        return self.credentials.channel(chosen_now(address), options)

    def _check_not_aborted(self) -> None:
        if self.is_aborted:
            self.close()
            raise failures.NotServed(_ABORTED)

    def forget(self, endpoint: str) -> None:
        """Close an endpoint's channel, so that the next call reconnects."""
        channel = self._channels.pop(endpoint, None)
        if channel is not None:
            channel.close()
            note_closed(channel)

    def prefer(self, endpoint: str) -> None:
        """Try this endpoint, or this address of a round, first from now on."""
        self.preferred = _shown(self._names.get(endpoint, endpoint), endpoint)
        if endpoint in self._names:
            self._rounds.prefer(self._names[endpoint], endpoint)
        else:
            self._rounds.prefer(endpoint)

    def prefer_as(self, other: Connection) -> None:
        """Begin at the node at which a clone has arrived, and not at one that it has just left."""
        if self.members:
            self._rounds.learn(self.members.endpoints)
        step = other._rounds.preferred
        if step and step.endpoint in (*self.endpoints, *self._rounds.learned):
            self._rounds.prefer(*step)

    def take_channels(self, other: Connection) -> None:
        """Go on over the open channels of a clone that no thread is using, and so save their TLS handshakes."""
        self.prefer_as(other)
        other._close_attempts()
        for address, endpoint in list(other._names.items()):
            is_wanted = endpoint in (*self.endpoints, *self._rounds.learned) and address not in self._channels
            if is_wanted and (channel := other._channels.pop(address, None)):
                self._names[address], self._channels[address] = endpoint, channel
                self._watchdog.learn_from(other._watchdog, channel)
        # Checked afterwards, because another thread's `abort` may not have seen them.
        if self.is_aborted:
            self.close()

    def other_addresses(self) -> list[str]:
        """Return the addresses that have a channel, but for the preferred one."""
        step = self._rounds.preferred
        return [address for address in list(self._channels) if not step or address != step.address]

    def note_success(self, address: str) -> None:
        """End a round whose call this address has served."""
        self.prefer(address)
        self._close_attempts()

    def cancel_attempts(self) -> None:
        """End the unfinished attempts to connect, and wait until their threads have left gRPC."""
        self._close_attempts()
        # The fetch of a CA cannot be cancelled. Only an aborted connection has no next call that this would delay.
        self._rounds.wait_for_attempts(_ABORT_WAIT_S if self.is_aborted else ROUND_PAUSE_S)

    def _close_attempts(self) -> None:
        # A probe that lingers at a dead node would count as a call in progress at a fork.
        for other in self._rounds.connecting():
            self.forget(other)

    def pass_over(self) -> None:
        """Try another node first from now on than the one that has answered last."""
        self._rounds.pass_over()

    def _unreachable(self, endpoint: str, details: str) -> failures.Unreachable:
        reason = reason_of(
            details,
            is_encrypted=self.credentials.is_encrypted(endpoint),
            is_local_socket=endpoint.startswith(UNIX_PREFIX),
        )
        if reason == NO_PLAINTEXT and self.credentials.token:
            reason = EARLY_TOKEN
        if is_absence(details):
            return failures.NodeAbsent(f"{endpoint}: {reason}")
        kind = failures.Unreachable if is_lasting(details) else failures.ConnectionClosed
        return kind(f"{endpoint}: {reason}")

    @contextmanager
    def _translating_errors(self, endpoint: str, method: Method[Request, Response]) -> Iterator[None]:
        try:
            with call_in_progress():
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
        name = _shown(self._names.get(endpoint, endpoint), endpoint)
        if call.code() is grpc.StatusCode.UNIMPLEMENTED:
            return failures.no_such_method(name, method.name)
        error = failures.from_call(call, name, is_read=method.is_read)
        if isinstance(error, errors.OutcomeUnknown):
            self.forget(endpoint)
            # A node that starts answers the probe, and closes its port once more before it serves.
            if failures.was_never_sent(call):
                return self._unreachable(name, call.details() or "")
        return error

    def _with_failover(
        self,
        attempt: Callable[[str, float], Result],
        *,
        is_repeatable: bool,
        is_stream: bool = False,
        size_bytes: int = 0,
    ) -> Result:
        """Call `attempt(address, timeout_s)` on each node, in rounds, until one succeeds or time runs out."""
        deadline = time.monotonic() + self.timeout_s
        ambiguous: errors.RaftberryError | None = None
        waits_for_node = self.waits_for_node
        while True:
            refusals, began_s = Refusals(), time.monotonic()
            for address in self.round(refusals, is_stream=is_stream):
                try:
                    with self.watching(address, PROMPT if is_repeatable else None):
                        result = attempt(address, self._attempt_s(address, deadline))
                except errors.RaftberryError as error:
                    if not refusals.add(error, is_repeatable=is_repeatable):
                        # The node raises this before deduplication, so it says nothing about the earlier attempt.
                        if ambiguous and isinstance(error, failures.NotServed):
                            raise _in_doubt(error, ambiguous) from error
                        raise
                    if error.leaves_doubt:
                        ambiguous = error
                else:
                    self._backoff.reset()
                    self.note_success(address)
                    return result
            left_s = deadline - min(ROUND_S_MIN, self.timeout_s / 2) - time.monotonic()
            is_late = left_s <= ROUND_PAUSE_S
            # A node that has refused this call while it founds or joins closes its ports once before it serves.
            waits_for_node |= ambiguous is None and refusals.may_pass
            if is_late or not (refusals.may_pass or (waits_for_node and refusals.may_start)):
                if self._skips_silent:
                    self.cancel_attempts()
                raise _in_doubt(refusals.most_informative(), ambiguous)
            pause_s = self._backoff.pause_s(
                began_s, time.monotonic(), size_bytes, is_overloaded=refusals.is_overloaded
            )
            time.sleep(min(pause_s, left_s) if self.is_unattended else ROUND_PAUSE_S)

    def _attempt_s(self, address: str, deadline: float) -> float:
        # Learned nodes may be out of reach, so a single given one keeps all its time.
        if self.is_unattended and (self._rounds.has_choice or self._names[address] in self._rounds.learned):
            return self.timeout_s / 2
        # Past the deadline, the remaining endpoints of the round still get a brief chance.
        return max(0.05, deadline - time.monotonic())


def _shown(endpoint: str, address: str) -> str:
    """Return how a message names a node: as the user did."""
    return address if isinstance(endpoint, DefaultEndpoint) else endpoint


def _probe(channel: grpc.Channel, timeout_s: float) -> str | None:
    """Send a health check. Return gRPC's error message if the node does not answer, or None for any answer.

    A call is needed, because a stopped process still accepts connections. gRPC's own watch of a channel would cost a
    thread and 0.2 s.
    """
    try:
        check: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(HEALTH_CHECK, bytes, bytes)
        with call_in_progress():
            check(b"", timeout=timeout_s)
    except grpc.RpcError as error:
        assert isinstance(error, grpc.Call)
        if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
            return f"no answer within {timeout_s:g} s; check its power, its load, and cable and firewalls between"
        if error.code() is grpc.StatusCode.UNAVAILABLE:
            return error.details() or ""
    except ValueError:
        # gRPC's answer to a call on a channel that another thread has closed.
        return _ABORTED
    return None


def _in_doubt(error: errors.RaftberryError, ambiguous: errors.RaftberryError | None) -> errors.RaftberryError:
    """Return the last error. After an `ambiguous` attempt, which may have been applied, the outcome stays unknown."""
    if ambiguous is None or error.leaves_doubt:
        return error
    return failures.Unfinished(f"{ambiguous}; another attempt failed too: {error}")
