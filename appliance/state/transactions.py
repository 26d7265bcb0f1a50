"""Transactions of keys: the form to which every put and delete is reduced, and its limits. Pure functions."""

from __future__ import annotations

from typing import Final

from appliance import limits
from appliance.errors import InvalidArgument
from appliance.names.globs import check_name
from raftberry.internal.v1.command_pb2 import Operation, TransactKeys

KEY_KINDS: Final = ("put", "delete", "transact")
"""The kinds of operations by which a caller changes keys."""

LOCK_VALUE_BYTES_MAX: Final = 256
"""The value of a lock only names its holder."""


def transaction_of(operation: Operation) -> TransactKeys:
    """Return an operation of KEY_KINDS as a transaction."""
    if operation.HasField("transact"):
        return operation.transact
    transaction = TransactKeys()
    single = operation.put if operation.HasField("put") else operation.delete
    if single.HasField("if_mod_revision"):
        transaction.conditions.add(key=single.key, revision=single.if_mod_revision)
    if operation.HasField("put"):
        transaction.puts.add(key=single.key, value=operation.put.value, ttl_seconds=operation.put.ttl_seconds)
    else:
        transaction.deletes.append(single.key)
    return transaction


def changed_keys(transaction: TransactKeys) -> list[str]:
    return [*(put.key for put in transaction.puts), *transaction.deletes]


def check_counts(condition_count: int, change_count: int) -> None:
    """Raise InvalidArgument if a transaction names too many keys."""
    most = limits.TRANSACTION_KEYS_MAX
    if condition_count > most:
        raise InvalidArgument("conditions", f"{condition_count} of them; a transaction has at most {most}")
    if change_count > most:
        raise InvalidArgument("puts", f"{change_count} puts and deletes; a transaction has at most {most}")


def check_transaction(transaction: TransactKeys) -> None:
    """Raise InvalidArgument if no state could take this transaction."""
    check_counts(len(transaction.conditions), len(transaction.puts) + len(transaction.deletes))
    total_bytes = 0
    for put in transaction.puts:
        check_name("key", put.key)
        size_bytes = len(put.value)
        if size_bytes > limits.VALUE_BYTES_MAX:
            raise InvalidArgument(
                "value", f"{size_bytes} bytes; a value has at most {limits.VALUE_BYTES_MAX}"
            )
        total_bytes += size_bytes
    if total_bytes > limits.TRANSACTION_BYTES_MAX:
        raise InvalidArgument(
            "puts", f"{total_bytes} bytes of values; a transaction has at most {limits.TRANSACTION_BYTES_MAX}"
        )
    seen = set()
    for key in changed_keys(transaction):
        if key in seen:
            raise InvalidArgument("key", f"{key} is changed twice; put or delete each key once")
        seen.add(key)


def is_lock_write(operation: Operation) -> bool:
    """Return whether an operation takes or renews a lock: it puts one small key that expires, if that is its own."""
    if not operation.HasField("transact"):
        return False
    transaction = operation.transact
    if (len(transaction.conditions), len(transaction.puts), len(transaction.deletes)) != (1, 1, 0):
        return False
    condition, put = transaction.conditions[0], transaction.puts[0]
    is_own = condition.is_of_creation and condition.key == put.key
    return is_own and put.ttl_seconds > 0 and len(put.value) <= LOCK_VALUE_BYTES_MAX
