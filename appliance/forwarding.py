"""The status of a receiver, as a node and the processes that forward its readings exchange it."""

from __future__ import annotations

from enum import Enum
from typing import Final
from urllib.parse import parse_qsl, urlencode

from msgspec import Struct
from msgspec.structs import asdict, replace

from appliance.errors import InvalidArgument
from appliance.limits import NAME_BYTES_MAX
from appliance.times.nanoseconds import TIME_MAX
from raftberry.v1 import forward_report_pb2

KEY_PREFIX: Final = "forward/"
"""A `forward` that runs by hand has the key with this prefix and its name, and those below."""

START_SUFFIX: Final = "/auto-from"
"""The record of a position with the time of `auto-forward on --from`. It is deleted once the position includes that."""

NAMED_SERIES_MAX: Final = 3
"""The most refused series that a status names. Its text must stay readable on a phone."""

SECRET_ADVICE: Final = "to change it, repeat `auto-forward on` or `forward` with the same URL and options"

SECRET_PARAMETERS: Final = frozenset(("p", "token", "authKey"))
_NOT_OF_THE_DATABASE: Final = SECRET_PARAMETERS | {"u", "precision", "consistency"}
"""Parameters of an address that do not choose where readings are stored."""

_CAUSE_CHARACTERS_MAX: Final = 32
_CAUSES_MAX: Final = 16


def has_secret_parameter(query: str) -> bool:
    return any(name in SECRET_PARAMETERS for name, _ in parse_qsl(query))


def database_of(path: str, query: str) -> str:
    """Return what identifies a database at its server: a URL's path and query, canonical and without credentials."""
    pairs = sorted(pair for pair in parse_qsl(query) if pair[0] not in _NOT_OF_THE_DATABASE)
    return f"{path.rstrip('/') or '/write'}?{urlencode(pairs)}"


class Cause(Enum):
    """Why a receiver took no readings. A status names it in lower case, so no name ever changes."""

    NO_CONNECTION = "the connection failed"
    NAME_NOT_FOUND = "its name was not found"
    TIMEOUT = "it does not answer"
    CERTIFICATE = "its certificate is not trusted"
    NEEDS_TLS = "it takes only encrypted requests"
    ADDRESS_REFUSED = "its address is not allowed"
    HTTP_STATUS = "it answers with an error"
    SECRET_REFUSED = "it refuses the token or the password"
    HTML_PAGE = "a web page answers in place of a database"
    REDIRECT = "it sends to another address, which must be given instead"
    WRONG_PATH = "it stores nothing at this path"
    CIRCLE = "it is this cluster, or forwards to it, so that readings would go in a circle"
    REFUSES_ALL = "it refuses every request"
    REFUSES_LINES = "it refuses the lines"
    OTHER_TYPE = "it holds another type in that field"
    NOT_PERMITTED = "the token may not write that series"
    SERIES_LIMIT = "it is at its limit on series"
    BEYOND_RETENTION = "the readings lie beyond its retention"
    UNSET_CLOCK = "their time is in 1970, as from a clock that is not set"
    PROCESS_FAILED = "the forwarding process does not work, and the leader's log says why"


class ForwardStatus(Struct, frozen=True):
    """How the forwarding to one receiver is doing. forward_report.proto explains the fields.

    None of them holds a secret or a text of the receiver, so all may be stored and shown.
    """

    waiting_count: int = 0
    waiting_since_unix_nano: int = 0
    last_success_unix_nano: int = 0
    cause: str = ""
    status_code: int = 0
    failed_unix_nano: int = 0
    is_failing: bool = False
    refused_count: int = 0
    last_refused_unix_nano: int = 0
    refused_series_count: int = 0
    refused_series: tuple[str, ...] = ()
    lost_count: int = 0
    last_lost_unix_nano: int = 0
    refusal_status_code: int = 0
    doubtful_series_count: int = 0
    last_gap_unix_nano: int = 0
    not_sent_count: int = 0
    refused_series_causes: tuple[str, ...] = ()
    refusal_causes: tuple[str, ...] = ()
    earliest_refused_time: int = 0
    resent_unix_nano: int = 0

    @classmethod
    def of(cls, message: forward_report_pb2.ForwardStatus) -> ForwardStatus:
        """Return the status of a message. Raises InvalidArgument."""
        fields = {name: getattr(message, name) for name in cls.__struct_fields__}
        for name in ("refused_series", "refused_series_causes", "refusal_causes"):
            fields[name] = tuple(fields[name])
        status = cls(**fields)
        names = status.refused_series
        causes = status.cause, *status.refused_series_causes, *status.refusal_causes
        if (
            max(map(len, causes)) > _CAUSE_CHARACTERS_MAX
            or len(causes) > _CAUSES_MAX
            or len(names) > NAMED_SERIES_MAX
            or any(len(name.encode()) > 2 * NAME_BYTES_MAX + 1 for name in names)
            or any(character < " " for name in names for character in name)
        ):
            raise InvalidArgument("status", "its cause or its names of series are too long, or no text")
        return status

    def message(self) -> forward_report_pb2.ForwardStatus:
        return forward_report_pb2.ForwardStatus(**asdict(self))

    def as_stored(self) -> ForwardStatus:
        """Return the part that the state keeps. The count of what was not sent is in the position."""
        return replace(self, not_sent_count=0)

    def shifted(self, offset_ns: int) -> ForwardStatus:
        """Return the status with its times on a clock that is `offset_ns` ahead."""
        times = {name: time for name, time in asdict(self).items() if name.endswith("_unix_nano") and time}
        return replace(
            self, **{name: min(max(time + offset_ns, 1), TIME_MAX) for name, time in times.items()}
        )


def cause_text(name: str) -> str:
    # A newer `forward` may know further causes.
    known = Cause.__members__.get(name.upper())
    return known.value if known else "the request fails"


def failure_text(status: ForwardStatus) -> str:
    """Return the last failure in our own words with its HTTP status, or an empty string if there was none."""
    if not status.cause:
        return ""
    text = cause_text(status.cause)
    if status.status_code:
        text += f" (status {status.status_code})"
    return f"{text}; {SECRET_ADVICE}" if status.cause.upper() == Cause.SECRET_REFUSED.name else text
