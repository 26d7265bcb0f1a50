"""Decides what the errors of a round over the nodes mean: try the next node, try again after a pause, or give up."""

from __future__ import annotations

import json
import math
from contextlib import suppress
from typing import Final

from raftberry_grpc import errors, failures
from raftberry_grpc.authority import WrongAuthority

ROUND_PAUSE_S: Final = 0.1
"""The pause while the cluster elects a leader."""

ELECTION_S: Final = 5.0
"""Trouble that lasts longer is no ordinary failover."""

SMALL_PAUSE_S_MAX: Final = 1.0
LARGE_PAUSE_S_MAX: Final = 4.0
"""The longest pauses for small and for large requests. A program's end, which waits 5 s, still gets an attempt."""

RETRIED_BYTES_PER_S: Final = 10_000
FORGET_AFTER_S: Final = 30.0
"""A failure after so long begins a new trouble. It is above the longest pause of the outbox."""

_FINAL_AFTER_A_ROUND = (failures.NotServedHere, errors.PermissionDenied, errors.HistoryGone)
"""What a node says from its own state alone. It may be behind, of an earlier version, or have a shorter log."""


def may_try_elsewhere(error: errors.RaftberryError, *, is_repeatable: bool) -> bool:
    """Return whether a later attempt, at any node, may succeed without applying the request twice."""
    if isinstance(error, (errors.NoLeader, errors.Quarantined, errors.Overloaded)):
        return not isinstance(error, errors.SeriesLimitReached) and "limit" not in error.fields
    return isinstance(error, errors.OutcomeUnknown) and is_repeatable


class Refusals:
    """The errors of one round: the most informative one of each endpoint."""

    def __init__(self) -> None:
        self.endpoint = ""
        """The one that is being asked."""

        self._has_passing_trouble = False
        self._errors: dict[str, errors.RaftberryError] = {}
        self._scope_fields: list[str] = []

    def add(self, error: errors.RaftberryError, *, is_repeatable: bool = True) -> bool:
        """Note an error, and return whether the next node may be asked."""
        is_passing = may_try_elsewhere(error, is_repeatable=is_repeatable)
        if not is_passing and not isinstance(error, _FINAL_AFTER_A_ROUND):
            return False
        self._has_passing_trouble |= is_passing and not isinstance(error, failures.Unreachable)
        if "write_scopes" in error.fields:
            self._scope_fields.append(error.fields["write_scopes"])
        self._errors[self.endpoint] = max(self._errors.get(self.endpoint, error), error, key=_rank)
        return True

    @property
    def is_final(self) -> bool:
        """Whether a node has refused the request itself."""
        return any(isinstance(error, _FINAL_AFTER_A_ROUND) for error in self._errors.values())

    @property
    def may_pass(self) -> bool:
        """Whether a node has answered with trouble that may be over in the next round, such as an election."""
        return self._has_passing_trouble and not self.is_denied

    @property
    def is_overloaded(self) -> bool:
        """Whether each node that has answered lacks room or rate. Unlike an election, that may last for days."""
        answers = [error for error in self._errors.values() if not isinstance(error, failures.Unreachable)]
        return bool(answers) and all(isinstance(error, errors.Overloaded) for error in answers)

    @property
    def is_patient(self) -> bool:
        """Whether to wait for a node that has not answered within its head start."""
        return not self._has_passing_trouble and not self.is_denied

    @property
    def is_denied(self) -> bool:
        # A forbidden series is refused in each request, and the others must not wait each time for a node that is out.
        return any(isinstance(error, errors.PermissionDenied) for error in self._errors.values())

    @property
    def may_start(self) -> bool:
        """Whether it is worth waiting for a node that does not listen yet, or is reopening its ports."""
        return not self.is_final and any(
            isinstance(error, failures.MAY_BE_STARTING) for error in self._errors.values()
        )

    def most_informative(self) -> errors.RaftberryError:
        """Return the error of a node that answered. If none did, combine the connection errors."""
        found = list(self._errors.values())
        if all(isinstance(failure.__cause__, WrongAuthority) for failure in found):
            return WrongAuthority(str(found[0]))
        if all(isinstance(failure, failures.Unreachable) for failure in found):
            return failures.no_node_answers([str(failure) for failure in found])
        error = max(found, key=_rank)
        if "write_scopes" in error.fields:
            return error.with_fields(write_scopes=_united(self._scope_fields))
        return error


class Backoff:
    """Lets the pause grow with the time for which the nodes have refused, over all calls of one connection."""

    def __init__(self) -> None:
        self._first_s = self._last_s = -math.inf

    def reset(self) -> None:
        self._last_s = -math.inf

    def pause_s(self, began_s: float, ended_s: float, size_bytes: int, *, is_overloaded: bool) -> float:
        """Note a round that has failed, and return the pause after it. The round's own time counts as pause."""
        if began_s - self._last_s > FORGET_AFTER_S:
            self._first_s = began_s
        self._last_s = ended_s
        lasting_s = began_s - self._first_s - (0.0 if is_overloaded else ELECTION_S)
        pause_s_max = min(max(SMALL_PAUSE_S_MAX, size_bytes / RETRIED_BYTES_PER_S), LARGE_PAUSE_S_MAX)
        return max(ROUND_PAUSE_S, min(lasting_s / 2, pause_s_max) - (ended_s - began_s))


def _united(scope_fields: list[str]) -> str:
    """Return the field with the scopes that any node grants. One that is cut off may lack a new one."""
    with suppress(ValueError, TypeError):
        return json.dumps(list(dict.fromkeys(scope for field in scope_fields for scope in json.loads(field))))
    return "null"


def _rank(error: errors.RaftberryError) -> int:
    if isinstance(error, failures.Unreachable):
        return 0 if isinstance(error, failures.NodeAbsent) else 1
    # A node that stands by has no leader for years, and must not hide that a token was revoked.
    return 3 if isinstance(error, _FINAL_AFTER_A_ROUND) else 2
