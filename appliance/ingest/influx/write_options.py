"""The options of a write, from its URL and its headers. Pure functions."""

from __future__ import annotations

from typing import Final, NamedTuple

from appliance.errors import InvalidArgument
from appliance.ingest.appender import Sequence
from appliance.ingest.http.tokens import RequestHead
from appliance.ingest.influx.values import PRECISIONS, PRECISIONS_V3
from appliance.names.buckets import Bucket
from appliance.names.from_tags import sensor_name
from appliance.names.sites import FROM_HEADER, INTEGERS_HEADER, Site
from appliance.node.access.access import Caller, token_of

SEQUENCE_DIGITS_MAX: Final = 20
_SEQUENCE_MAX: Final = (1 << 64) - 1


class WriteOptions(NamedTuple):
    """The options of one write."""

    unit_ns: int
    sequence: Sequence | None
    bucket: Bucket
    site: Site | None = None
    """The cluster that forwards the lines, if one does."""

    has_integers: bool = False
    """Whether new series of numbers hold integers."""

    accepts_partial: bool = True
    """Whether the other lines are stored if one is unreadable or refused."""


def options_of(request: RequestHead, caller: Caller) -> WriteOptions:
    """Return the options of a write to InfluxDB 1 or 2. Raises InvalidArgument."""
    return WriteOptions(
        _unit_of(request, PRECISIONS),
        _sequence_of(request, caller),
        _bucket_of(request),
        _site_of(request),
        INTEGERS_HEADER in request.headers,
    )


def options_of_v3(request: RequestHead, caller: Caller) -> WriteOptions:
    """Return the options of a write to InfluxDB 3. Raises InvalidArgument.

    `no_sync` is ignored: every write waits for the disks.
    """
    partial = request.query_params.get("accept_partial", "true").lower()
    if partial not in ("true", "false"):
        raise InvalidArgument("accept_partial", "it is true or false")
    return WriteOptions(
        _unit_of(request, PRECISIONS_V3),
        _sequence_of(request, caller),
        _bucket_of(request),
        _site_of(request),
        INTEGERS_HEADER in request.headers,
        partial == "true",
    )


def _site_of(request: RequestHead) -> Site | None:
    if header := request.headers.get(FROM_HEADER):
        return Site.of(header)
    # A site of 0.8.0 does not introduce itself, and must keep its series when it upgrades.
    return Site() if request.headers.get("user-agent", "").startswith("raftberry/0.8.") else None


def _bucket_of(request: RequestHead) -> Bucket:
    """Return `db` and `rp`, or else `bucket`, which InfluxDB 1 reads as DATABASE/POLICY."""
    parameters = request.query_params
    if database := parameters.get("db", ""):
        return Bucket(database, parameters.get("rp", ""))
    return Bucket(*parameters.get("bucket", "").split("/", 1))


def _unit_of(request: RequestHead, precisions: dict[str, int]) -> int:
    unit_ns = precisions.get(request.query_params.get("precision", ""))
    if unit_ns is None:
        raise InvalidArgument("precision", f"it is one of {' '.join(filter(None, precisions))}")
    return unit_ns


def _sequence_of(request: RequestHead, caller: Caller) -> Sequence | None:
    """Return the producer and sequence number from a write's headers, or None if it has neither.

    They let the retry of a board without a clock count once. Raises InvalidArgument.
    """
    producer = request.headers.get("producer", "")
    number = request.headers.get("sequence", "")
    if not producer and not number:
        return None
    if not producer or sensor_name(producer) != producer:
        raise InvalidArgument("Producer", "it has 1 to 200 bytes, and none of * ? [")
    is_number = number.isascii() and number.isdigit() and len(number) <= SEQUENCE_DIGITS_MAX
    if not is_number or not 0 < int(number) <= _SEQUENCE_MAX:
        raise InvalidArgument("Sequence", "it is a whole number from 1 on, another one for each write")
    return Sequence(producer, int(number), token_of(caller))
