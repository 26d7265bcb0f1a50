"""Access control: tokens are checked against the state that this node has applied.

Invariant: where tokens are required, a request is refused unless its token is known, not revoked and not expired. An
operator's call needs a token even where others need none, because every account of a machine reaches its loopback. A
Caller may do what its token's globs allow, and nothing else. A revocation takes effect when this node applies it:
whoever keeps a Caller, as a stream or a writer's connection does, calls `check` again for each request. Loop thread
only. Used by the client API and by the web port.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Hashable, Sequence
from typing import Final, Protocol

from msgspec import Struct

from appliance.errors import NoLeader, PermissionDenied, RateLimited, Unauthenticated
from appliance.limits import SCOPE_BYTES_MAX, TOKENS_MAX
from appliance.names.globs import is_pattern, matcher
from appliance.names.spelling import spellings
from appliance.names.twins import original_of
from appliance.node.access.lock_tokens import PREFIX as LOCK_PREFIX
from appliance.node.access.lock_tokens import LockTokens
from appliance.node.access.token_options import advised_token
from appliance.node.access.tokens import hash_bearer
from appliance.state.access import AccessTable
from appliance.times.clock import Clock
from appliance.times.nanoseconds import SECOND_NS
from appliance.util.shell import shell_command
from raftberry.internal.v1.command_pb2 import CreateToken

SERIES_REMEMBERED_MAX: Final = 10_000
"""The number of series for which a caller remembers whether it may touch them: some 2 MB at worst."""

_SCOPES_FIELD_BYTES_MAX: Final = 1_000
"""gRPC's clients take 8 KiB of trailers, most of which the message of an error may need."""

_BEARER: Final = "bearer "
_HOW: Final = (
    "on a node, `sudo raftberry token create NAME --read '*'` makes one that may read all. "
    "A sensor needs --write"
)


def advising_write(error: Unauthenticated) -> Unauthenticated:
    """Return the refusal of a token with the advice that fits a write."""
    how = "on a node, `sudo raftberry token create NAME --write '*'` makes one that may write all"
    return Unauthenticated(error.message.replace(_HOW, how))


class Caller(Protocol):
    """The sender of a request. The checks raise PermissionDenied, which says what right is missing."""

    @property
    def name(self) -> str: ...
    @property
    def label(self) -> str:
        """The caller as the log names it: `token:NAME`, `login:ID` or `anonymous`."""

    @property
    def is_limited(self) -> bool:
        """Whether the caller's rights are limited. If not, no check is needed."""

    @property
    def may_only_mute(self) -> bool:
        """Whether the caller is no operator, but may mute the firing alarms of the series that it may read."""

    @property
    def read_scopes(self) -> Hashable:
        """A value that is equal only for callers that may read the same series and keys."""

    def check(self) -> None:
        """Count one more request against the token's rate, and check that the token is still valid.

        Raises RateLimited, and Unauthenticated if the token was revoked, has expired or has other rights now.
        """

    def check_valid(self) -> None:
        """Raise Unauthenticated if the token was revoked or has expired. Does not count as a request."""

    def check_operator(self, what: str) -> None: ...
    def check_write(self, sensor: str, metric: str) -> None: ...
    def check_read(self, sensor: str, metric: str) -> Callable[[str, str], bool] | None:
        """Return a predicate over sensor and metric for the series that the caller may read, or None for all.

        sensor, metric: the globs of the request. Raises PermissionDenied if they name a single series that it may
        not read.
        """

    def check_key_write(self, key: str) -> None: ...
    def check_key_read(self, key: str) -> None: ...
    def check_keys_read(self) -> Callable[[str], bool] | None:
        """Return a predicate for the keys that the caller may read, or None for all."""


class Everyone:
    """The caller where no token is required: on loopback without encryption, and on the local socket."""

    name = "local"
    is_limited = False
    may_only_mute = False
    read_scopes = None

    def __init__(self, label: str = "anonymous") -> None:
        self.label = label

    def check(self) -> None: ...

    def check_valid(self) -> None: ...

    def check_operator(self, what: str) -> None: ...

    def check_write(self, sensor: str, metric: str) -> None: ...

    def check_read(self, sensor: str, metric: str) -> Callable[[str, str], bool] | None:
        return None

    def check_key_write(self, key: str) -> None: ...

    def check_key_read(self, key: str) -> None: ...

    def check_keys_read(self) -> Callable[[str], bool] | None:
        return None


EVERYONE: Final = Everyone()


def token_of(caller: Caller) -> str:
    """Return the name of the caller's token, as an operation with a sequence carries it. Empty if it has none."""
    return caller.name if caller.is_limited else ""


class TokenCaller:
    """A caller with the rights and the rate limit of one token."""

    is_limited = True

    def __init__(self, access: Access, record: CreateToken) -> None:
        self.record = record
        self.name = record.name
        self.label = f"token:{record.name}"
        self.may_only_mute = record.mute and not record.operator
        self.read_scopes = tuple(record.read), tuple(record.key_read)
        scopes = json.dumps(list(record.write))
        self.write_scopes = scopes if len(scopes) <= _SCOPES_FIELD_BYTES_MAX else "null"
        """The globs of --write, as a refusal sends them."""

        self._access = access
        self._bucket = Bucket(record.requests_per_second) if record.requests_per_second else None
        self._write = _scopes(record.write)
        self._read = _scopes(record.read)
        self._key_write = _glob_matcher(record.key_write)
        self._key_read = _glob_matcher(record.key_read)

    @property
    def may_read_all(self) -> bool:
        return "*" in map(_normalized, self.record.read)

    def check_valid(self) -> None:
        self._access.check(self.record)

    def check(self) -> None:
        self._access.check(self.record)
        if self._bucket and (wait_ns := self._bucket.take(self._access.clock.monotonic_ns())):
            raise RateLimited(
                f"token {self.name} has used up its rate of {self.record.requests_per_second} requests a second on "
                "this node: nothing was done; retry later",
                retry_ms=wait_ns // 1_000_000 + 1,
            )

    def check_operator(self, what: str) -> None:
        if not self.record.operator:
            raise PermissionDenied(
                f"{what} needs the operator's right, token {self.name} does not have it; "
                f"{advised_token(self.record, '--operator')} makes one that has"
            )

    def check_write(self, sensor: str, metric: str) -> None:
        if not self._write(sensor, metric):
            error = self._denied(f"write {sensor}/{metric}", "--write", self.record.write, f"{sensor}/*")
            raise error.with_fields(sensor=sensor, metric=metric, write_scopes=self.write_scopes)

    def check_read(self, sensor: str, metric: str) -> Callable[[str, str], bool] | None:
        is_one = not is_pattern(sensor) and not is_pattern(metric)
        if not self.record.read or (is_one and not self._read(sensor, metric)):
            raise self._denied(f"read {sensor}/{metric}", "--read", self.record.read, f"{sensor}/*")
        return None if self.may_read_all else self._read

    def check_key_write(self, key: str) -> None:
        if not self._key_write(key):
            raise self._denied(f"change key {key}", "--key-write", self.record.key_write, key)

    def check_key_read(self, key: str) -> None:
        if not self._key_read(key):
            raise self._denied(f"read key {key}", "--key-read", self.record.key_read, key)

    def check_keys_read(self) -> Callable[[str], bool] | None:
        if not self.record.key_read:
            raise self._denied("read keys", "--key-read", (), "*")
        return None if "*" in self.record.key_read else self._key_read

    def _denied(self, what: str, option: str, globs: Sequence[str], wanted: str) -> PermissionDenied:
        has = " ".join(f"{option} {glob!r}" for glob in globs) or f"no {option}"
        return PermissionDenied(
            f"token {self.name} may not {what}: it has {has}; "
            f"{advised_token(self.record, option, wanted)} makes one that may"
        )


class Access:
    """Authenticates the requests to one node by their bearer tokens."""

    def __init__(
        self,
        table: Callable[[], AccessTable],
        clock: Clock,
        *,
        is_token_required: bool,
        trusts_everybody: bool = False,
        knows_tokens: Callable[[], bool] = lambda: True,
        is_removed: bool = False,
        lock_tokens: LockTokens | None = None,
    ) -> None:
        """Take `knows_tokens`, which is false while the node lacks its cluster's state.

        With `trusts_everybody`, a node that requires no token takes an operator's calls without one too.
        """
        self.trusts_everybody = trusts_everybody and not is_token_required
        self._is_removed = is_removed
        self._lock_tokens = lock_tokens
        self._knows_tokens = knows_tokens
        self.clock = clock
        self._table = table
        self._is_token_required = is_token_required
        self._callers: dict[bytes, TokenCaller] = {}

    def authorize(self, authorization: str | None, *, is_counted: bool = True) -> Caller:
        """Return the caller for an Authorization header, `Bearer TOKEN`, and count a request against its rate.

        Return EVERYONE where no token is required. Raises Unauthenticated, RateLimited, NoLeader.
        """
        if not self._is_token_required:
            return EVERYONE
        return self._authenticate(authorization, is_counted=is_counted)

    def authorize_lock(self, authorization: str | None, *, is_counted: bool = True) -> Caller:
        """Return the caller as `authorize` does, for a method that also takes the token of a lock."""
        token = (authorization or "")[len(_BEARER) :]
        if self._lock_tokens and token.startswith(LOCK_PREFIX):
            return self._lock_tokens.caller_of(token)
        return self.authorize(authorization, is_counted=is_counted)

    def authorize_operator(self, authorization: str | None, what: str, *, is_mute: bool = False) -> Caller:
        """Return the caller as `authorize` does, if it may do `what`, which is for operators. Else raise as it does.

        is_mute: the right to mute is enough. Also raises PermissionDenied.
        """
        if self.trusts_everybody:
            return EVERYONE
        rights = ("--read", "*", "--mute") if is_mute else ("--operator",)
        command = f"`{shell_command('sudo raftberry token create NAME', options=rights)}`"
        if not authorization and not self._is_token_required:
            raise PermissionDenied(
                f"{what} is for operators: nothing was done. On the node, type the command with `sudo` and without "
                f"--endpoint; a program needs a token, which {command} makes"
            )
        caller = self._authenticate(authorization, is_counted=True)
        if not is_mute:
            caller.check_operator(what)
        elif not (caller.record.mute or caller.record.operator):
            command = advised_token(caller.record, *(("--mute",) if caller.record.read else rights))
            raise PermissionDenied(
                f"{what} needs the right to mute, token {caller.name} does not have it; {command} makes one that has"
            )
        return caller

    def _authenticate(self, authorization: str | None, *, is_counted: bool) -> TokenCaller:
        try:
            caller = self._caller_of(authorization)
        except Unauthenticated:
            if not authorization or self._knows_tokens():
                raise
            # A sensor gives up on a refused token, but tries another node after this.
            if self._is_removed:
                raise NoLeader("this node was removed from its cluster; give the client a member") from None
            raise NoLeader(
                "this node is starting, is new or stands by, and does not know the tokens; see "
                "`sudo raftberry status` on it"
            ) from None
        if is_counted:
            caller.check()
        else:
            caller.check_valid()
        return caller

    def _caller_of(self, authorization: str | None) -> TokenCaller:
        """Return the cached caller for an Authorization header, even if its token has expired. Raises
        Unauthenticated.
        """
        if not authorization:
            raise Unauthenticated(
                "this cluster asks for a token. On a node itself, a command with `sudo` and without --endpoint needs "
                "none. Others send metadata `authorization: Bearer TOKEN` (commands: --token or RAFTBERRY_TOKEN); "
                f"{_HOW}"
            )
        if authorization[: len(_BEARER)].lower() != _BEARER:
            raise Unauthenticated(f"the authorization is not `Bearer TOKEN`; {_HOW}")
        digest = hash_bearer(authorization[len(_BEARER) :].strip())
        record = self._table().by_hash.get(digest)
        if record is None:
            self._callers.pop(digest, None)
            raise Unauthenticated(
                f"this token is not known here: it was revoked, or is of another cluster; {_HOW}"
            )
        caller = self._callers.get(digest)
        if caller is None or (caller.record is not record and caller.record != record):
            # Revoked tokens stay in the cache unless they are used again. Live ones alone never fill it.
            if len(self._callers) >= 2 * TOKENS_MAX:
                self._callers.clear()
            caller = self._callers[digest] = TokenCaller(self, record)
        return caller

    @property
    def is_required(self) -> bool:
        return self._is_token_required

    def requiring_tokens(self) -> Access:
        """Return an Access to the same tokens that asks every caller for one."""
        if self._is_token_required:
            return self
        return Access(self._table, self.clock, is_token_required=True, knows_tokens=self._knows_tokens)

    def reader(self, token: str) -> str:
        """Check that a token may read every series, as the dashboard requires, and return its name.

        Counts as one request of the token. Raises Unauthenticated, PermissionDenied, RateLimited.
        """
        caller = self._caller_of(f"Bearer {token}")
        caller.check()
        if not caller.may_read_all:
            raise PermissionDenied(
                f"token {caller.name} may not read every series, which the dashboard shows; "
                "`sudo raftberry token create NAME --read '*'` makes one that may"
            )
        return caller.name

    def is_reader(self, token: str) -> bool:
        """Return whether the token may still read every series. Does not count as a request."""
        try:
            caller = self._caller_of(f"Bearer {token}")
            self.check(caller.record)
        except Unauthenticated:
            return False
        return caller.may_read_all

    def may_mute(self, token: str) -> bool:
        """Return whether a caller with this token may mute alarms now. Does not count as a request."""
        if self.trusts_everybody:
            return True
        try:
            caller = self._caller_of(f"Bearer {token}")
            self.check(caller.record)
        except Unauthenticated:
            return False
        return caller.record.operator or caller.record.mute

    def check(self, record: CreateToken) -> None:
        """Check that the token was not revoked and has not expired since. Raises Unauthenticated."""
        present = self._table().by_hash.get(record.hash)
        if present is not record and present != record:
            cause = f"was revoked; {_HOW}" if present is None else "has other rights now: call again"
            raise Unauthenticated(f"token {record.name} {cause}")
        if record.expires_unix_nano and self.clock.wall_ns() >= record.expires_unix_nano:
            raise Unauthenticated(f"token {record.name} has ended (--expires); {_HOW}")


class Bucket:
    """A token bucket that holds one second's worth of requests, at least one."""

    def __init__(self, rate_per_second: int) -> None:
        self._rate = rate_per_second
        self._level = float(rate_per_second)
        self._at_ns: int | None = None

    def take(self, now_ns: int) -> int:
        """Take one request from the bucket and return 0, or return the nanoseconds until one is available.

        A rate of 0 means no limit.
        """
        if not self._rate:
            return 0
        passed_ns = now_ns - (now_ns if self._at_ns is None else self._at_ns)
        self._at_ns = now_ns
        self._level = min(float(self._rate), self._level + passed_ns * self._rate / SECOND_NS)
        if self._level < 1:
            return int((1 - self._level) * SECOND_NS / self._rate) + 1
        self._level -= 1
        return 0


class _Scopes(Struct):
    """A predicate that matches SENSOR/METRIC against globs, also for twins, and caches its results."""

    matchers: tuple[Callable[[str], object], ...]
    known: dict[tuple[str, str], bool]

    def __call__(self, sensor: str, metric: str) -> bool:
        series = (sensor, metric)
        answer = self.known.get(series)
        if answer is None:
            texts = {f"{sensor}/{metric}", f"{original_of(sensor)}/{metric}"}
            answer = any(matches(text) for text in texts for matches in self.matchers)
            if len(self.known) >= SERIES_REMEMBERED_MAX:
                self.known.clear()
            self.known[series] = answer
        return answer


def _scopes(globs: Sequence[str]) -> _Scopes:
    spelled = (spelling for glob in globs for spelling in spellings(whole_scope(glob), SCOPE_BYTES_MAX))
    return _Scopes(tuple(map(matcher, spelled)), {})


def whole_scope(glob: str) -> str:
    """Return a scope as SENSOR/METRIC. One without a slash names sensors, with all their metrics."""
    return glob if "/" in glob else f"{glob}/*"


def _normalized(glob: str) -> str:
    return "*" if glob == "*/*" else glob


def _glob_matcher(globs: Sequence[str]) -> Callable[[str], bool]:
    matchers = tuple(matcher(glob) for glob in globs)
    return lambda name: any(matches(name) for matches in matchers)
