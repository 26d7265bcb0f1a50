"""Names for series from other programs: the sensor and the metric of a line, a topic or a file.

Invariant: the same input gives the same names in every version. A change here would split existing series. Pure
functions without settings.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from hashlib import sha256
from typing import TYPE_CHECKING, Final

from appliance import limits

if TYPE_CHECKING:
    from hashlib import _Hash

METRIC_BYTES_MAX: Final = 180
"""The longest metric, which leaves room for the suffix of a roll-up. A longer metric could not be rolled up."""

DIGEST_DIGITS: Final = 16
"""The number of hexadecimal digits of the SHA-256 at the end of a shortened name."""

SENSOR_TAGS: Final = ("host", "hostname", "device", "sensor", "item")
"""Tags that name the measured thing. The first of them in a line begins the sensor's name."""

ON_WORDS: Final = frozenset(("on", "open", "true", "yes", "home", "online"))
OFF_WORDS: Final = frozenset(("off", "closed", "false", "no", "not_home", "offline"))

_FORBIDDEN: Final = r"\x00-\x1f\x7f-\x9f*?\[\ud800-\udfff"
"""Characters that names may not have: control characters, the wildcards of patterns, and surrogates, which UTF-8
cannot encode."""

_NOT_IN_NAME: Final = re.compile(f"[{_FORBIDDEN}]")
_NOT_PLAIN_IN_TAG: Final = re.compile(f"[{_FORBIDDEN}=/%]")

_PERCENT_CODES: Final = {
    code: "%" + chr(code).encode("utf-8", "surrogatepass").hex("%").upper()
    if _NOT_IN_NAME.match(chr(code))
    else chr(code)
    for code in (*range(0x100), *range(0xD800, 0xE000))
}
"""The table for `str.translate`. It lists the usual characters too, because a miss is slow."""

_IN_TAG_VALUE: Final = _PERCENT_CODES | {ord("="): "%3D"}
_IN_TAG_KEY: Final = _IN_TAG_VALUE | {ord("/"): "%2F"}
_LIKE_A_CODE: Final = re.compile("%(?=[0-9a-fA-F]{2})")


class FieldNames:
    """The names for the fields of one measurement with its tags.

    Measurement and tags are escaped and hashed once, so the cost of a field depends on its own length only.
    """

    __slots__ = ("_long_prefix", "_measurement", "_sensor")

    def __init__(self, measurement: str, tags: Mapping[str, str]) -> None:
        entity = f"{tags['domain']}.{tags['entity_id']}" if "domain" in tags and "entity_id" in tags else ""
        sensor = _sensor(tags, entity)
        self._sensor = sensor_name(sensor or measurement)
        self._measurement = None if not sensor or measurement == entity else measurement
        """The beginning of the metrics. None if they are named by their fields alone."""

        self._long_prefix: tuple[bytes, _Hash] | None = None
        """The first bytes and the hash of `MEASUREMENT.`, if every metric with it is shortened."""

        if self._measurement is not None and len(measurement) > METRIC_BYTES_MAX:
            prefix = _escaped(f"{measurement}.").encode()
            self._long_prefix = prefix[:METRIC_BYTES_MAX], sha256(prefix)

    def of(self, field: str) -> tuple[str, str]:
        """Return the sensor and the metric of a field."""
        if self._measurement is None:
            return self._sensor, metric_name(field)
        if field == "value":
            return self._sensor, metric_name(self._measurement)
        if self._long_prefix is None:
            return self._sensor, metric_name(f"{self._measurement}.{field}")
        beginning, prefix_hash = self._long_prefix
        whole_hash = prefix_hash.copy()
        whole_hash.update(_escaped(field).encode())
        return self._sensor, _with_digest(beginning, whole_hash, METRIC_BYTES_MAX)


def series_name(measurement: str, tags: Mapping[str, str], field: str) -> tuple[str, str]:
    """Return the sensor and the metric of one field of a line of InfluxDB's line protocol."""
    return FieldNames(measurement, tags).of(field)


def sensor_name(text: str) -> str:
    """Return the text as a valid name of a sensor: escaped, and shortened to 200 bytes."""
    return shortened(text, limits.NAME_BYTES_MAX)


def shortened(text: str, bytes_max: int) -> str:
    """Return the text as a valid part of a name: escaped, and shortened to `bytes_max` bytes."""
    return _cut(_escaped(text), bytes_max)


def metric_name(text: str) -> str:
    """Return the text as a valid name of a metric: escaped, and shortened to 180 bytes."""
    return shortened(text, METRIC_BYTES_MAX)


def switch_value(text: str) -> float | None:
    """Return 1 for a word that means on, 0 for one that means off, None for any other text."""
    word = text.strip().lower()
    if word in ON_WORDS:
        return 1.0
    return 0.0 if word in OFF_WORDS else None


def _sensor(tags: Mapping[str, str], entity: str) -> str:
    """Build a sensor name from a line's tags, not yet escaped as a whole. Empty if there are no tags.

    entity: Home Assistant's `domain.entity_id`, or empty.
    """
    leading = next((tag for tag in SENSOR_TAGS if tag in tags), None)
    first = "" if leading is None else tags[leading]
    if entity:
        return f"{first}/{entity}" if first else entity
    others = [
        f"{_escaped_in_tag(key, _IN_TAG_KEY)}={_escaped_in_tag(tags[key], _IN_TAG_VALUE)}"
        for key in sorted(tags)
        if key != leading
    ]
    if first and others:
        # Before other tags, an equals sign would look like one more tag. A lone value is not escaped, so that
        # `sensor=NAME` means the series NAME.
        first = _escaped_in_tag(first, _IN_TAG_VALUE)
    return "/".join([first, *others] if first else others)


def _escaped(text: str) -> str:
    return text.translate(_PERCENT_CODES) if _NOT_IN_NAME.search(text) else text


def _escaped_in_tag(text: str, codes: Mapping[int, str]) -> str:
    return _LIKE_A_CODE.sub("%25", text).translate(codes) if _NOT_PLAIN_IN_TAG.search(text) else text


def _cut(text: str, bytes_max: int) -> str:
    """Return the text, or its beginning with a digest of the whole if it has more than `bytes_max` bytes."""
    whole = text.encode()
    return text if len(whole) <= bytes_max else _with_digest(whole, sha256(whole), bytes_max)


def _with_digest(beginning: bytes, whole_hash: _Hash, bytes_max: int) -> str:
    kept = beginning[: bytes_max - DIGEST_DIGITS - 1].decode("utf-8", "ignore")
    return f"{kept}~{whole_hash.hexdigest()[:DIGEST_DIGITS]}"
