"""Conversion of our errors to gRPC statuses, by one table from error class to gRPC code and reason.

Invariant: every failed call carries a google.rpc.Status with ErrorInfo, and its metadata says in "outcome" whether a
write may have happened (NOT_APPLIED or OUTCOME_UNKNOWN). Pure functions, no I/O. Source: google.aip.dev/193 and
grpc/proposal A-richer error model (grpc-status-details-bin).
"""

from __future__ import annotations

from typing import Final

from google.protobuf.any_pb2 import Any
from google.rpc import error_details_pb2, status_pb2
from grpc import StatusCode
from msgspec import Struct

from appliance import errors

DOMAIN: Final = "raftberry.v1"
DETAILS_KEY: Final = "grpc-status-details-bin"
NOT_APPLIED: Final = "NOT_APPLIED"
OUTCOME_UNKNOWN: Final = "OUTCOME_UNKNOWN"

TEXT_BYTES_MAX: Final = 1_200
"""The longest message. It travels three times in the trailers, and clients take 8 KiB of these."""

RETRY_DELAY_MS: Final = 250
"""The retry delay in RetryInfo: about half an election timeout, so that the second attempt finds the new leader."""


class ErrorStatus(Struct, frozen=True):
    """Code and reason of one class of error."""

    code: StatusCode
    reason: str


TABLE: Final[dict[type[errors.RaftberryError], ErrorStatus]] = {
    errors.InvalidArgument: ErrorStatus(StatusCode.INVALID_ARGUMENT, "INVALID_ARGUMENT"),
    errors.NoLeader: ErrorStatus(StatusCode.UNAVAILABLE, "NO_LEADER"),
    errors.Overloaded: ErrorStatus(StatusCode.RESOURCE_EXHAUSTED, "OVERLOADED"),
    errors.OutOfSpace: ErrorStatus(StatusCode.RESOURCE_EXHAUSTED, "OVERLOADED"),
    errors.SeriesLimitReached: ErrorStatus(StatusCode.RESOURCE_EXHAUSTED, "OVERLOADED"),
    errors.TextSeriesLimitReached: ErrorStatus(StatusCode.RESOURCE_EXHAUSTED, "OVERLOADED"),
    errors.ConditionFailed: ErrorStatus(StatusCode.FAILED_PRECONDITION, "CONDITION_FAILED"),
    errors.SequenceTooOld: ErrorStatus(StatusCode.OUT_OF_RANGE, "SEQUENCE_TOO_OLD"),
    errors.SequenceReused: ErrorStatus(StatusCode.FAILED_PRECONDITION, "SEQUENCE_REUSED"),
    errors.HistoryGone: ErrorStatus(StatusCode.OUT_OF_RANGE, "HISTORY_GONE"),
    errors.IndexNotReached: ErrorStatus(StatusCode.OUT_OF_RANGE, "INDEX_NOT_REACHED"),
    errors.ClientStalled: ErrorStatus(StatusCode.ABORTED, "CLIENT_STALLED"),
    errors.NotFound: ErrorStatus(StatusCode.NOT_FOUND, "NOT_FOUND"),
    # No client gets this error: the node repeats the same write with the names of the series.
    errors.SeriesGone: ErrorStatus(StatusCode.UNAVAILABLE, "NOT_APPLIED"),
    errors.Quarantined: ErrorStatus(StatusCode.UNAVAILABLE, "QUARANTINED"),
    errors.Unauthenticated: ErrorStatus(StatusCode.UNAUTHENTICATED, "UNAUTHENTICATED"),
    errors.PermissionDenied: ErrorStatus(StatusCode.PERMISSION_DENIED, "PERMISSION_DENIED"),
    errors.RateLimited: ErrorStatus(StatusCode.RESOURCE_EXHAUSTED, "RATE_LIMITED"),
    errors.NotApplied: ErrorStatus(StatusCode.UNAVAILABLE, "NOT_APPLIED"),
    errors.OutcomeUnknown: ErrorStatus(StatusCode.DEADLINE_EXCEEDED, "DEADLINE"),
}
"""The status of each class of error. A subclass that is not listed gets that of its nearest base."""

_INTERNAL: Final = ErrorStatus(StatusCode.INTERNAL, "INTERNAL")


def status_of(error: BaseException) -> status_pb2.Status:
    """Return the google.rpc.Status for the client.

    Fatal errors, and errors that are not ours, reveal no internals.
    """
    mapped = _look_up(error)
    # grpc's type stubs do not say that code.value is (number, text).
    number: int = mapped.code.value[0]
    message = str(error) if mapped is not _INTERNAL else "internal error; the node's journal says more"
    message = _shortened(message)
    status = status_pb2.Status(code=number, message=message)
    for detail in _details(error, mapped):
        packed = Any()
        packed.Pack(detail)
        status.details.append(packed)
    return status


def _shortened(text: str) -> str:
    """Cut the middle out of a text longer than TEXT_BYTES_MAX. An error may quote a client's long input."""
    raw = text.encode("utf-8", "replace")
    if len(raw) <= TEXT_BYTES_MAX:
        return text
    half = TEXT_BYTES_MAX // 2
    return f"{raw[:half].decode('utf-8', 'ignore')} … {raw[-half:].decode('utf-8', 'ignore')}"


def drop_frames(error: BaseException) -> None:
    """Clear the traceback and the causes of a handled error, to free their frames at once.

    They hold the request's megabytes and often the error itself. Such a cycle would wait for the garbage collector.
    """
    error.__traceback__ = error.__context__ = error.__cause__ = None


def code_of(error: BaseException) -> StatusCode:
    return _look_up(error).code


def is_internal(error: BaseException) -> bool:
    """Return whether the client gets INTERNAL for this error: it is a bug, or fatal. The caller should log it."""
    return _look_up(error) is _INTERNAL


def _look_up(error: BaseException) -> ErrorStatus:
    for base in type(error).__mro__:
        if base in TABLE:
            return TABLE[base]
    return _INTERNAL


def _details(
    error: BaseException, mapped: ErrorStatus
) -> list[error_details_pb2.ErrorInfo | error_details_pb2.BadRequest | error_details_pb2.RetryInfo]:
    is_known = isinstance(error, errors.NotApplied) and not error.leaves_doubt
    outcome = NOT_APPLIED if is_known else OUTCOME_UNKNOWN
    info = error_details_pb2.ErrorInfo(reason=mapped.reason, domain=DOMAIN, metadata={"outcome": outcome})
    details: list[
        error_details_pb2.ErrorInfo | error_details_pb2.BadRequest | error_details_pb2.RetryInfo
    ] = [info]
    if isinstance(error, errors.RaftberryError) and mapped is not _INTERNAL:
        info.metadata.update(error.fields)
    if isinstance(error, errors.HistoryGone):
        info.metadata["earliest_index"] = str(error.earliest_index)
    if isinstance(error, errors.IndexNotReached):
        info.metadata["last_index"] = str(error.last_index)
    if isinstance(error, errors.SeriesLimitReached):
        # Unlike other overloads, it lets a client go on with the series that exist.
        info.metadata["limit"] = "series"
    if isinstance(error, errors.InvalidArgument):
        violation = error_details_pb2.BadRequest.FieldViolation(
            field=error.field, description=_shortened(error.description), reason=mapped.reason
        )
        details.append(error_details_pb2.BadRequest(field_violations=[violation]))
    if mapped.code is StatusCode.UNAVAILABLE or isinstance(error, errors.RateLimited):
        retry = error_details_pb2.RetryInfo()
        delay_ms = error.retry_ms if isinstance(error, errors.RateLimited) else RETRY_DELAY_MS
        retry.retry_delay.FromMilliseconds(delay_ms)
        details.append(retry)
    return details
