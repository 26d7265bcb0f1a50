"""Commits a caller's change of keys: it checks the rights, names the caller in the operation, and logs the change.

Invariant: no value reaches the log, and a key has at most one line a minute for each caller. Loop thread.
"""

from __future__ import annotations

import logging
from collections import OrderedDict
from typing import Final

from appliance.api.access import present_caller, with_token
from appliance.api.calls import Context, deadline_ns
from appliance.api.change_log import log_key_change, peer_of_call
from appliance.api.keys.lock_attempts import LockAttempts
from appliance.errors import NotApplied, PermissionDenied
from appliance.node.access.access import Caller
from appliance.node.standby import AnyNode
from appliance.state import OperationResult
from appliance.state.keys import changed_keys, check_transaction, transaction_of
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1.command_pb2 import Operation, TransactKeys

log = logging.getLogger(__name__)

LOG_INTERVAL_NS: Final = 60 * SECOND_NS

LINES_MAX: Final = 5_000
"""The most lines in that time. From twice as many on, journald would drop the node's other lines too."""


class KeyChanges:
    def __init__(self, node: AnyNode) -> None:
        self._node = node
        self._lock_attempts = LockAttempts(node)
        self._logged_ns: OrderedDict[tuple[str, str], int] = OrderedDict()
        """When each key and caller got its line of the last minute, the oldest first."""

        self._next_warning_ns = 0

    async def commit(self, operation: Operation, context: Context) -> OperationResult:
        """Commit a put, a delete or a transaction as the present caller."""
        caller = present_caller()
        transaction = transaction_of(operation)
        check_transaction(transaction)
        _check_rights(caller, transaction)
        async with self._lock_attempts.screened(operation, context):
            return await self._commit(operation, transaction, caller, context)

    async def _commit(
        self, operation: Operation, transaction: TransactKeys, caller: Caller, context: Context
    ) -> OperationResult:
        operation.caller = caller.label
        puts, deletes = self._lasting_keys(transaction)
        peer = peer_of_call(context)
        try:
            result = await self._node.commit(with_token(caller, operation), deadline_ns=deadline_ns(context))
        except NotApplied:
            raise
        except BaseException:
            # Also if the caller hangs up: what was proposed may still be committed.
            self._log(puts, deletes, caller.label, peer, "unknown")
            raise
        if not result.is_duplicate:
            self._log(puts, deletes if result.deleted else [], caller.label, peer, "done")
        return result

    def _lasting_keys(self, transaction: TransactKeys) -> tuple[list[str], list[str]]:
        """Return the keys to put and to delete, without those that only come and go with a ttl, as locks do."""
        record_of = self._node.state.key
        puts = [
            put.key
            for put in transaction.puts
            if not put.ttl_seconds or ((old := record_of(put.key)) and not old.ttl_seconds)
        ]
        # This node may be behind, and so lack a key that the delete will find.
        return puts, [key for key in transaction.deletes if not ((old := record_of(key)) and old.ttl_seconds)]

    def _log(self, puts: list[str], deletes: list[str], caller: str, peer: str, outcome: str) -> None:
        logged_ns, now_ns = self._logged_ns, self._node.cluster_clock.monotonic_ns()
        while logged_ns and now_ns - next(iter(logged_ns.values())) >= LOG_INTERVAL_NS:
            logged_ns.popitem(last=False)
        for action, keys in (("Put", puts), ("Delete", deletes)):
            for key in keys:
                if (key, caller) in logged_ns or len(logged_ns) >= LINES_MAX:
                    continue
                logged_ns[key, caller] = now_ns
                log_key_change(action, key, caller, peer, outcome)
                if len(logged_ns) == LINES_MAX and now_ns >= self._next_warning_ns:
                    self._next_warning_ns = now_ns + LOG_INTERVAL_NS
                    log.warning("%d keys were changed within a minute: not all changes are logged", LINES_MAX)


def _check_rights(caller: Caller, transaction: TransactKeys) -> None:
    for key in changed_keys(transaction):
        caller.check_key_write(key)
    for condition in transaction.conditions:
        # A failed condition tells the key's revision, which either right gives away already.
        try:
            caller.check_key_write(condition.key)
        except PermissionDenied:
            caller.check_key_read(condition.key)
