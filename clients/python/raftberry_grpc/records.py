"""What the SDK hands to a program."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from datetime import datetime, timedelta, timezone
from functools import cached_property
from typing import Any, Final, Literal, NamedTuple

from raftberry_grpc.errors import RaftberryError

log: Final = logging.getLogger("raftberry_grpc")

EPOCH: Final = datetime(1970, 1, 1, tzinfo=timezone.utc)


class Reading(NamedTuple):
    sensor: str
    metric: str
    time_ns: int
    value: float | int | str

    @property
    def time(self) -> datetime:
        """The time in UTC, to the microsecond."""
        return EPOCH + timedelta(microseconds=self.time_ns // 1_000)


class Caveat(NamedTuple):
    """Why the aggregates of a series are incomplete or uncertain. `reason` is a word, and `text` a sentence."""

    sensor: str
    metric: str
    reason: str
    start_ns: int
    end_ns: int
    text: str


class Entry(NamedTuple):
    """A key with its value. `revision` rises with each put, and `ttl_s` is 0 for a key that does not expire."""

    key: str
    value: bytes
    revision: int
    ttl_s: int


class Change(NamedTuple):
    """The new value of a key, or None if it is gone."""

    key: str
    value: bytes | None
    revision: int
    kind: Literal["put", "delete", "expire"]


class Undelivered(RaftberryError):
    """`count` readings that the cluster has refused with the error `cause`, or else that the client has dropped."""

    def __init__(
        self, text: str, count: int, readings: Iterable[Reading], cause: BaseException | None
    ) -> None:
        super().__init__(text)
        self.count, self.cause, self._readings = count, cause, readings

    @cached_property
    def readings(self) -> list[Reading]:
        """The readings, except those that a full or damaged spool has lost."""
        return list(self._readings)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (str(self), self.count, self.readings, self.cause)
