"""The result of parsing an MQTT message: its values, and the parts that are left out."""

from __future__ import annotations

from collections import Counter
from enum import Enum, auto
from typing import Final, NamedTuple

from msgspec import Struct, field

from appliance.ingest.left_out import EXAMPLE_CHARACTERS_MAX, METADATA
from appliance.ingest.readings import Series
from appliance.state.descriptions.assignments import Assignment

EXAMPLES_MAX: Final = 200
"""The most omissions of one message that are kept as examples. The others are only counted."""

SECRET_KEYS_MAX: Final = 3
"""More keys would not fit a line of `raftberry arrivals`."""


class MessageRefused(ValueError):
    """A message that is set aside as a whole. The text says why."""


class NameSource(Enum):
    """The source of the names of a message's series."""

    TOPIC = auto()
    DEVICE = auto()
    """The payload names a device, which becomes further levels of a topic that others may use too."""

    LINE = auto()
    """The payload is line protocol, which can name any series."""


class WantedText(str):
    """A text that is stored although nobody has named its topic: a bare state, or the name of a position's item."""

    __slots__ = ()


class Value(NamedTuple):
    """A reading. `time_ns` is None if the message names no usable time."""

    series: Series
    content: float | str
    time_ns: int | None


class Omission(NamedTuple):
    """Parts of a message that are not stored, shown by the first. `reason` is one of ingest/left_out.py."""

    reason: str
    path: str
    text: str
    remark: str
    part_count: int


class ParsedMessage(Struct):
    """The values of a message, the number of its other parts by reason, and the first EXAMPLES_MAX of these."""

    values: list[Value] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    omissions: list[Omission] = field(default_factory=list)
    identifiers: list[tuple[str, str]] = field(default_factory=list)
    """Paths and values that may name the sender, and keep nothing apart."""

    assignments: dict[Series, Assignment] = field(default_factory=dict)
    device_keys: set[str] = field(default_factory=set)
    item_keys: set[str] = field(default_factory=set)
    """The keys whose values tell its devices and its items apart."""

    has_excess_labels: bool = False
    """Whether an item was stored without its label, because the topic has too many."""

    ahead_ns: int | None = None
    """The time that the message names, if that is not used because it is ahead."""

    naming: NameSource = NameSource.TOPIC
    why_cut: str = ""
    """The reason why only the numbers that discovery names are kept, or an empty text."""

    past_limit: str = ""
    """The explanation for the sender, if a limit has left numbers out."""

    not_finite: list[Series] = field(default_factory=list)
    """The first EXAMPLES_MAX series whose value is no finite number, as from a probe that has failed."""

    secret_keys: list[str] = field(default_factory=list)
    """The first SECRET_KEYS_MAX keys whose values are left out as secrets."""

    def leave_out_secret(self, path: str, key: str) -> None:
        self.leave_out(METADATA, path, "…", "a secret is not stored")
        if len(self.secret_keys) < SECRET_KEYS_MAX and _example(key) not in self.secret_keys:
            self.secret_keys.append(_example(key))

    def leave_out(self, reason: str, path: str, value: object, remark: str, count: int = 1) -> None:
        self.counts[reason] += count
        if len(self.omissions) < EXAMPLES_MAX:
            text = repr(value).removesuffix(".0") if isinstance(value, float) else str(value)
            self.omissions.append(Omission(reason, _example(path), _example(text), remark, count))


def _example(text: str) -> str:
    """Return the beginning of a text, without the lone surrogates that JSON allows and UTF-8 does not."""
    return text[:EXAMPLE_CHARACTERS_MAX].encode(errors="backslashreplace").decode()
