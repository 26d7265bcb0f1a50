"""The checks by which the watchdog of `raftberry_client` judges nodes over gRPC."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Final

import grpc

from raftberry_client import Checker, Haste, Health
from raftberry_grpc import endpoints, forks
from raftberry_grpc.errors import RaftberryError

HEALTH_CHECK: Final = "/grpc.health.v1.Health/Check"
_SERVICE: Final = b"raftberry.v1.ReadingService"
_REQUEST: Final = b"\n" + bytes([len(_SERVICE)]) + _SERVICE
_SERVING: Final = b"\x08\x01"
"""The wire format of HealthCheckRequest and HealthCheckResponse. Their package would be a further dependency."""

STANDBY: Final = Haste(1.5)
"""For an idle watch that must move within 3 s."""


class GrpcChecker(Checker[grpc.Channel]):
    failures = (RaftberryError,)

    def __init__(self, open_channel: Callable[[str], grpc.Channel]) -> None:
        self._open_channel = open_channel

    def addresses_of(self, endpoint: str) -> Sequence[str]:
        return endpoints.addresses_of(endpoint)

    def checking(self, cancel: Callable[[], None], /) -> AbstractContextManager[None]:
        return forks.background_call(cancel)

    @contextmanager
    def opened(self, address: str) -> Iterator[grpc.Channel]:
        channel = self._open_channel(address)
        forks.note_opened(channel)
        try:
            yield channel
        finally:
            channel.close()
            forks.note_closed(channel)

    def health_of(self, channel: grpc.Channel, timeout_s: float) -> Health:
        # gRPC raises ValueError for a channel that another thread has closed.
        with suppress(grpc.RpcError, ValueError), forks.call_in_progress():
            check: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(
                HEALTH_CHECK, bytes, bytes
            )
            return (
                Health.SERVING if check(_REQUEST, timeout=timeout_s) == _SERVING else Health.WITHOUT_MAJORITY
            )
        return Health.SILENT

    def abandon(self, channel: grpc.Channel) -> None:
        channel.close()
