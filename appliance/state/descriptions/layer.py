"""A layer: the fields that one source gives to a series or a device. Immutable values, and their messages."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from enum import StrEnum
from typing import Any, Final

from msgspec import Struct, structs

from appliance import limits
from appliance.errors import InvalidArgument
from appliance.model import MeterKind
from appliance.names.roll_ups import BASIS_STATISTIC, INCREASE_STATISTIC
from raftberry.internal.v1.descriptions_pb2 import DescriptionLayer

RANK_MAX: Final = 100

CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]")

TEXT_BYTES_MAX: Final = {
    "device": limits.NAME_BYTES_MAX,
    "hardware": limits.NAME_BYTES_MAX,
    "device_name": limits.DISPLAY_NAME_BYTES_MAX,
    "room": limits.DISPLAY_NAME_BYTES_MAX,
    "name": limits.DISPLAY_NAME_BYTES_MAX,
    "unit": limits.UNIT_BYTES_MAX,
    "device_class": limits.DISPLAY_NAME_BYTES_MAX,
}
"""The fields that hold a text, each with its limit."""

NumberWords = tuple[tuple[float, str], ...]
"""Pairs of a number and its word, in rising order."""


class Kind(StrEnum):
    MEASUREMENT = "measurement"
    """A value of the moment, such as a temperature."""

    METER = "meter"
    """A series that counts, such as energy or water. `MeterKind` says how."""

    STATE = "state"
    """One of a few values, such as open or closed. Text is always a state."""


DECLARED_KINDS: Final = tuple(kind for kind in MeterKind if kind is not MeterKind.METER)
"""The kinds of meters that a layer may hold."""


class Layer(Struct, frozen=True, kw_only=True, gc=False):
    """The fields that one source knows. None leaves a field to the layers below.

    `Description` in devices/description.py explains the fields.
    """

    device: str | None = None
    device_name: str | None = None
    room: str | None = None
    name: str | None = None
    unit: str | None = None
    kind: Kind | None = None
    meter_kind: MeterKind | None = None
    """One of DECLARED_KINDS, set only beside the kind METER. It is set and reset together with `kind`."""

    device_class: str | None = None
    words: tuple[str, str] | None = None
    number_words: NumberWords | None = None
    """Set only beside `words`. A layer with `words` replaces both fields of the layers below."""

    rank: int | None = None
    diagnostic: bool | None = None
    hidden: bool | None = None
    pinned: bool | None = None
    hardware: str | None = None
    """The id that a discovery message's identifiers give the device, if `device` is a well-known id instead."""


EMPTY: Final = Layer()

RESET_FIELDS: Final = frozenset(Layer.__struct_fields__) - {"meter_kind"}
"""The names that an edit may reset. `kind` covers `meter_kind`."""


def rolled_meter_kind(kind: MeterKind, statistic: str) -> MeterKind | None:
    """Return the meter kind of one statistic of a meter's roll-up, or None if that statistic is no meter.

    The mean or maximum of totals is such a total again. That of amounts adds up to nothing. Increases are amounts.
    """
    if statistic == INCREASE_STATISTIC:
        return MeterKind.AMOUNT
    return None if statistic in ("count", BASIS_STATISTIC) or kind is MeterKind.AMOUNT else kind


def fields_of(layer: Layer) -> dict[str, Any]:
    """Return the fields that a layer sets."""
    return {field: value for field, value in structs.asdict(layer).items() if value is not None}


def message_of(layer: Layer) -> DescriptionLayer:
    fields = fields_of(layer)
    if layer.number_words:
        fields["number_words"] = [{"number": number, "word": word} for number, word in layer.number_words]
    return DescriptionLayer(**fields)


def with_words(layer: Layer, words: Mapping[float, str]) -> Layer:
    """Return a copy of a layer whose labels for values are exactly `words`, such as {0: "closed", 1: "open"}."""
    others = sorted((float(number), word) for number, word in words.items() if word and number not in (0, 1))
    return structs.replace(
        layer, words=(words.get(0, ""), words.get(1, "")), number_words=tuple(others) or None
    )


def words_by_number(words: tuple[str, str] | None, number_words: NumberWords | None) -> dict[float, str]:
    """Merge the labels for 0 and 1 with those for other values into one dict, ascending, without empty labels."""
    return {number: word for number, word in sorted((*enumerate(words or ()), *(number_words or ()))) if word}


def layer_of(message: DescriptionLayer) -> Layer:
    """Return the layer of a message. Raises InvalidArgument."""
    fields = {field.name: value for field, value in message.ListFields()}
    for field, value in fields.items():
        if field in TEXT_BYTES_MAX:
            check_text(field, value, TEXT_BYTES_MAX[field])
    if "kind" in fields:
        try:
            fields["kind"] = Kind(message.kind)
        except ValueError:
            raise InvalidArgument("kind", f"it is one of {', '.join(Kind)}") from None
    if "meter_kind" in fields:
        if message.meter_kind not in DECLARED_KINDS or message.kind != Kind.METER:
            raise InvalidArgument("meter_kind", f"only a meter has it, as one of {', '.join(DECLARED_KINDS)}")
        fields["meter_kind"] = MeterKind(message.meter_kind)
    if "words" in fields:
        if len(message.words) != 2:
            raise InvalidArgument("words", "give one word for 0 and one for 1")
        fields["words"] = tuple(check_text("words", word) for word in message.words)
    if "number_words" in fields:
        fields["number_words"] = _number_words_of(message)
    if message.rank > RANK_MAX:
        raise InvalidArgument("rank", f"{message.rank}; at most {RANK_MAX}")
    return Layer(**fields)


def _number_words_of(message: DescriptionLayer) -> NumberWords:
    if len(message.number_words) > limits.NUMBER_WORDS_MAX:
        raise InvalidArgument("number_words", f"at most {limits.NUMBER_WORDS_MAX} besides those for 0 and 1")
    numbers = [each.number for each in message.number_words]
    is_valid = all(math.isfinite(number) and number not in (0, 1) for number in numbers)
    if not is_valid or numbers != sorted(set(numbers)) or not message.words:
        raise InvalidArgument(
            "number_words", "give finite numbers in rising order, beside the words for 0 and 1"
        )
    return tuple((each.number, check_text("number_words", each.word)) for each in message.number_words)


def check_text(field: str, text: str, bytes_max: int = limits.DISPLAY_NAME_BYTES_MAX) -> str:
    """Return a text that is short enough and has no control character. Raises InvalidArgument."""
    size_bytes = len(text.encode())
    if size_bytes > bytes_max:
        raise InvalidArgument(field, f"{size_bytes} bytes; at most {bytes_max}")
    if control := CONTROL.search(text):
        raise InvalidArgument(field, f"control character U+{ord(control[0]):04X}; leave it out")
    return text
