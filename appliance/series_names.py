"""Names for series from other programs: the sensor and the metric of a line, a topic or a file.

Invariant: the same input gives the same names in every version. A change here would split existing series. Pure
functions without settings.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from hashlib import sha256
from typing import Final

from appliance import limits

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

_IN_NAME: Final = re.compile(f"[{_FORBIDDEN}]")
_IN_TAG_VALUE: Final = re.compile(f"[{_FORBIDDEN}=]|%(?=[0-9a-fA-F]{{2}})")
_IN_TAG_KEY: Final = re.compile(f"[{_FORBIDDEN}=/]|%(?=[0-9a-fA-F]{{2}})")


def series_name(measurement: str, tags: Mapping[str, str], field: str) -> tuple[str, str]:
    """Return the sensor and the metric of one field of a line of InfluxDB's line protocol."""
    entity = f"{tags['domain']}.{tags['entity_id']}" if "domain" in tags and "entity_id" in tags else ""
    sensor = _sensor(tags, entity)
    if not sensor or measurement == entity:
        metric = field
    elif field == "value":
        metric = measurement
    else:
        metric = f"{measurement}.{field}"
    return sensor_name(sensor or measurement), metric_name(metric)


def sensor_name(text: str) -> str:
    """Return the text as a valid name of a sensor: escaped, and shortened to 200 bytes."""
    return _cut(_escaped(_IN_NAME, text), limits.NAME_BYTES_MAX)


def metric_name(text: str) -> str:
    """Return the text as a valid name of a metric: escaped, and shortened to 180 bytes."""
    return _cut(_escaped(_IN_NAME, text), METRIC_BYTES_MAX)


def switch_value(text: str) -> float | None:
    """Return 1 for a word that means on, 0 for one that means off, None for any other text."""
    word = text.strip().lower()
    if word in ON_WORDS:
        return 1.0
    return 0.0 if word in OFF_WORDS else None


def _sensor(tags: Mapping[str, str], entity: str) -> str:
    """Return the sensor's name by its tags, not yet escaped as a whole, or an empty text without tags."""
    leading = next((tag for tag in SENSOR_TAGS if tag in tags), None)
    first = "" if leading is None else tags[leading]
    if entity:
        return f"{first}/{entity}" if first else entity
    others = [
        f"{_escaped(_IN_TAG_KEY, key)}={_escaped(_IN_TAG_VALUE, tags[key])}"
        for key in sorted(tags)
        if key != leading
    ]
    if first and others:
        # Before other tags, an equals sign would look like one more tag. A lone value is not escaped, so that
        # `sensor=NAME` means the series NAME.
        first = _escaped(_IN_TAG_VALUE, first)
    return "/".join([first, *others] if first else others)


def _escaped(pattern: re.Pattern[str], text: str) -> str:
    return pattern.sub(_percent, text)


def _percent(match: re.Match[str]) -> str:
    return "".join(f"%{byte:02X}" for byte in match[0].encode("utf-8", "surrogatepass"))


def _cut(text: str, bytes_max: int) -> str:
    """Return the text, or its beginning with a digest of the whole if it has more than `bytes_max` bytes."""
    whole = text.encode()
    if len(whole) <= bytes_max:
        return text
    beginning = whole[: bytes_max - DIGEST_DIGITS - 1].decode("utf-8", "ignore")
    return f"{beginning}~{sha256(whole).hexdigest()[:DIGEST_DIGITS]}"
