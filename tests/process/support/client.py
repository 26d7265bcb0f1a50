"""A client as an application would write one: it tries the next endpoint and repeats a write with the same sequence.

Invariant: write_until_acknowledged sends one (producer, sequence) until it is acknowledged. The write must then be
stored exactly once, whichever nodes were killed on the way.
"""

from __future__ import annotations

import logging
import time
import uuid
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from typing import Any, Final

import grpc

from appliance.model import NODE_HOST
from appliance.times.retry_delay import RetryDelay
from raftberry.v1 import key_value_pb2, key_value_pb2_grpc, reading_pb2, reading_pb2_grpc
from tests.process.support.nodes import CHANNEL_OPTIONS, READY_TIMEOUT_S, Endpoints, Node, plain_channel

log = logging.getLogger(__name__)

ATTEMPT_TIMEOUT_S: Final = 1.0
"""How long an attempt may take. A stopped node (SIGSTOP) accepts connections and never answers, so only a timeout
detects it."""

ATTEMPT_TIMEOUT_S_MAX: Final = 16.0
"""The longest timeout. Each attempt that times out doubles the next one's, so that a write succeeds even where every
node is slow."""

REFUSALS: Final = {
    grpc.StatusCode.INVALID_ARGUMENT,
    grpc.StatusCode.FAILED_PRECONDITION,
    grpc.StatusCode.OUT_OF_RANGE,
    grpc.StatusCode.INTERNAL,
    grpc.StatusCode.UNIMPLEMENTED,
    grpc.StatusCode.PERMISSION_DENIED,
}
"""Codes that are raised at once. Retrying them would hide a defect."""

BySeries = dict[str, dict[str, str]]
"""Values by series and time. They are texts, so that NaN equals itself, and 1 differs from 1.0."""


def secured_channel(endpoint: str, *, authority_pem: bytes, token: str) -> grpc.Channel:
    """Connect as docs/programs/sensor.py does."""
    tls = grpc.ssl_channel_credentials(authority_pem)
    credentials = grpc.composite_channel_credentials(tls, grpc.access_token_call_credentials(token))
    options = [*CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", NODE_HOST)]
    return grpc.secure_channel(endpoint, credentials, options=options)


class RotatingClient:
    """Calls one of several endpoints, and the next one when that fails. For a single thread."""

    def __init__(self, endpoints: Sequence[str], *, first: int = 0) -> None:
        self.endpoints = list(endpoints)
        self.open_channel: Callable[[str], grpc.Channel] = plain_channel
        self._current = first % len(self.endpoints)
        self._channel: grpc.Channel | None = None

    def close(self) -> None:
        if self._channel is not None:
            self._channel.close()
            self._channel = None

    @property
    def address(self) -> str:
        """The endpoint that the next call uses."""
        return self.endpoints[self._current]

    def rotate(self) -> None:
        """Close the present connection. The next call uses the next endpoint."""
        self.close()
        self._current = (self._current + 1) % len(self.endpoints)

    @property
    def channel(self) -> grpc.Channel:
        if self._channel is None:
            self._channel = self.open_channel(self.endpoints[self._current])
        return self._channel

    def write_until_acknowledged(self, stub_class: Any, method: str, request: Any, *, end: float) -> Any:
        """Call the method until it succeeds and return the response.

        `end` is a time.monotonic() at which to give up.
        """
        timeout_s, pause_s = ATTEMPT_TIMEOUT_S, RetryDelay(0.01, 0.1)
        while True:
            try:
                return getattr(stub_class(self.channel), method)(request, timeout=timeout_s)
            except grpc.RpcError as error:
                check_retryable(error)
                log.info("failed %s: %s", error.code().name, error.details())
                if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                    timeout_s = min(2 * timeout_s, ATTEMPT_TIMEOUT_S_MAX)
                assert time.monotonic() < end, f"no acknowledgement of {method}: {error}"
                self.rotate()
                time.sleep(pause_s.take())

    def write(self, request: reading_pb2.WriteRequest, *, end: float) -> reading_pb2.WriteResponse:
        answer: reading_pb2.WriteResponse = self.write_until_acknowledged(
            reading_pb2_grpc.ReadingServiceStub, "Write", request, end=end
        )
        return answer

    def put(self, request: key_value_pb2.PutRequest, *, end: float) -> key_value_pb2.PutResponse:
        answer: key_value_pb2.PutResponse = self.write_until_acknowledged(
            key_value_pb2_grpc.KeyValueServiceStub, "Put", request, end=end
        )
        return answer


def send(target: Endpoints, *readings: reading_pb2.Readings) -> None:
    """Write readings exactly once, also through an election."""
    request = reading_pb2.WriteRequest(readings=readings, producer_id=uuid.uuid4().hex, sequence=1)
    with closing(RotatingClient(target.endpoints)) as client:
        client.write(request, end=time.monotonic() + READY_TIMEOUT_S)


def write(
    target: Endpoints, sensor: str, metric: str, values: Iterable[float], times: Iterable[int] = ()
) -> None:
    """Write numbers to one series. A single one needs no time."""
    send(target, *write_request(sensor, metric, times, values).readings)


def put(target: Endpoints, key: str, value: bytes = b"1") -> None:
    with closing(RotatingClient(target.endpoints)) as client:
        client.put(key_value_pb2.PutRequest(key=key, value=value), end=time.monotonic() + READY_TIMEOUT_S)


def check_retryable(error: grpc.RpcError) -> None:
    """Raise the error again if a retry cannot help."""
    if error.code() in REFUSALS:
        raise error


def readings_of(
    channel: grpc.Channel, sensor: str, metric: str, *, is_local: bool = False
) -> list[tuple[int, float]]:
    """Read all readings of one series as (time_unix_nano, value), in the order of the response."""
    request = reading_pb2.QueryRequest(
        sensor=sensor,
        metric=metric,
        consistency=reading_pb2.CONSISTENCY_LOCAL if is_local else reading_pb2.CONSISTENCY_LINEARIZABLE,
    )
    return [
        reading
        for response in reading_pb2_grpc.ReadingServiceStub(channel).Query(request, timeout=60)
        for readings in response.readings
        for reading in zip(readings.time_unix_nano, readings.value or readings.int_value, strict=True)
    ]


def values_of(node: Node, sensor: str, metric: str) -> list[float]:
    return [value for _, value in readings_of(node.channel, sensor, metric)]


def texts_of(node: Node, sensor: str, metric: str) -> dict[int, str]:
    """Read the texts of one series by their times."""
    request = reading_pb2.QueryRequest(sensor=sensor, metric=metric, include_text=True)
    return {
        time_ns: text
        for response in reading_pb2_grpc.ReadingServiceStub(node.channel).Query(request, timeout=60)
        for readings in response.readings
        if readings.text_value
        for time_ns, text in zip(readings.time_unix_nano, readings.text_value, strict=True)
    }


def latest_of(node: Node, sensor: str) -> dict[str, object]:
    """Read the last number or text of each series of the matching sensors."""
    request = reading_pb2.QueryRequest(sensor=sensor, metric="*", include_text=True)
    return {
        f"{readings.sensor}/{readings.metric}": (readings.value or readings.text_value)[-1]
        for response in reading_pb2_grpc.ReadingServiceStub(node.channel).Query(request, timeout=60)
        for readings in response.readings
    }


def by_series(messages: Iterable[reading_pb2.Readings]) -> BySeries:
    """Return what a node holds after these readings were written in their order."""
    found: BySeries = {}
    for one in messages:
        readings = zip(map(str, one.time_unix_nano), map(repr, one.value or one.int_value), strict=True)
        found.setdefault(f"{one.sensor}/{one.metric}", {}).update(readings)
    return found


def all_readings(channel: grpc.Channel, sensor: str, metric: str) -> BySeries:
    """Read all readings of the matching series, and assert that none comes twice."""
    request = reading_pb2.QueryRequest(sensor=sensor, metric=metric)
    responses = reading_pb2_grpc.ReadingServiceStub(channel).Query(request, timeout=60)
    messages = [one for response in responses for one in response.readings]
    found = by_series(messages)
    assert sum(map(len, found.values())) == sum(len(one.time_unix_nano) for one in messages)
    return found


def key_of(channel: grpc.Channel, key: str, *, is_local: bool = False) -> key_value_pb2.KeyValue:
    """Read one key. A missing key raises NOT_FOUND."""
    answer: key_value_pb2.GetResponse = key_value_pb2_grpc.KeyValueServiceStub(channel).Get(
        key_value_pb2.GetRequest(
            key=key,
            consistency=reading_pb2.CONSISTENCY_LOCAL if is_local else reading_pb2.CONSISTENCY_LINEARIZABLE,
        ),
        timeout=60,
    )
    return answer.key_value


def write_request(
    sensor: str,
    metric: str,
    times: Iterable[int],
    values: Iterable[float],
    *,
    producer_id: str = "",
    sequence: int = 0,
) -> reading_pb2.WriteRequest:
    """Build a WriteRequest for one series."""
    return reading_pb2.WriteRequest(
        readings=[reading_pb2.Readings(sensor=sensor, metric=metric, time_unix_nano=times, value=values)],
        producer_id=producer_id,
        sequence=sequence,
    )
