"""The origins of one series, packed into bytes, and the rules by which a line adds to them.

Invariant: the result depends only on the origins and their order, and an origin that comes twice in a row counts once.
`apply` uses these rules, so a change needs a feature level. Durable: tsdb/format/README.md shows the packed form. Pure
functions.
"""

from __future__ import annotations

import struct
from operator import lt
from typing import Final, NamedTuple
from zlib import crc32

from appliance import limits
from appliance.names.from_tags import SENSOR_TAGS
from appliance.names.origins import FIELD_TYPES, Origin, decode_origin, texts_of

LEFT_OUT_MAX: Final = 100
"""The number at which a series stops counting the different origins that it left out."""

CHANGED_TAGS_MAX: Final = 32
"""The number of tags whose changes a series tracks. It bounds the size of the stored record."""
EARLIER_VALUES_MAX: Final = 4
"""The number of earlier values that are remembered for a tag, to recognise a return to one of them."""
RETURN_SCORE: Final = 3
"""The score of a change back to an earlier value. A change to a new value has 1."""

CHANGING_SCORE: Final = 7
"""The score from which a tag keeps changing: A B A B reaches it, a rename that was taken back does not."""

_HEADER: Final = struct.Struct(">xBBB")
_SIZE: Final = struct.Struct(">H")
_CHANGED_TAG: Final = struct.Struct(">BBH")


class TagHistory(NamedTuple):
    """The changes of one of Home Assistant's further tags. earlier: the checksums of its last values."""

    score: int = 0
    earlier: tuple[int, ...] = ()


class OriginSet(NamedTuple):
    """Unpacked origins. kept: encoded, the earliest first. left_out: the checksums of those that were not kept."""

    kept: list[bytes]
    left_out: list[int]
    changed_tags: dict[str, TagHistory]

    @property
    def changing_tags(self) -> list[str]:
        """The keys of the tags whose value keeps changing."""
        return [key for key, history in self.changed_tags.items() if history.score >= CHANGING_SCORE]


def is_plain(packed: bytes) -> bool:
    """Return whether the packed form is just one encoded origin or empty, without the header of a set."""
    return not packed.startswith(b"\0")


def origins_of(packed: bytes) -> list[Origin]:
    return [decode_origin(encoded) for encoded in unpack(packed).kept]


def with_origin(packed: bytes, origin: bytes, *, is_earlier: bool = False) -> tuple[bytes, bool]:
    """Add an encoded origin to a series' packed origins. Return the new bytes, and whether it replaced one.

    An origin of the same Home Assistant entity is replaced. If the new one `is_earlier`, the tags that differ only
    count as changed, once. A malformed origin changes nothing. One that is too large, or one too many, is counted as
    left out.
    """
    texts = _checked_texts(origin)
    if texts is None:
        return packed, False
    # Each text has one byte before it: the type or a newline.
    fits = len(origin) - len(texts) <= limits.ORIGIN_BYTES_MAX
    if fits and not packed:
        return origin, False
    origins = unpack(packed)
    if origin in origins.kept:
        return packed, False
    entity = _entity(texts)
    if fits and entity is not None:
        for position, other in enumerate(origins.kept):
            other_texts = texts_of(other)
            if _entity(other_texts) == entity:
                older, newer = _tags(other_texts), _tags(texts)
                if is_earlier:
                    known = dict.fromkeys(origins.changed_tags, "")
                    older, newer = newer | known, older | known
                else:
                    origins.kept[position] = origin
                _note_changes(origins.changed_tags, older, newer)
                return _pack(origins), not is_earlier
    if fits and len(origins.kept) < limits.ORIGINS_MAX:
        origins.kept.append(origin)
        return _pack(origins), False
    checksum = crc32(origin if entity is None else "\n".join(entity).encode())
    if checksum in origins.left_out or len(origins.left_out) == LEFT_OUT_MAX:
        return packed, False
    origins.left_out.append(checksum)
    return _pack(origins), False


def check_packed(packed: bytes) -> None:
    """Check stored origins. Raises ValueError, struct.error."""
    for origin in [packed] if is_plain(packed) else unpack(packed).kept:
        count = len(texts_of(origin))
        if count % 2 or origin[0] not in FIELD_TYPES:
            raise ValueError("an origin is malformed")


def unpack(packed: bytes) -> OriginSet:
    """Decode packed origins into new lists, which the caller may change. Raises ValueError, struct.error."""
    if is_plain(packed):
        return OriginSet([packed] if packed else [], [], {})
    kept_count, left_out_count, changed_count = _HEADER.unpack_from(packed)
    at = _HEADER.size
    kept = []
    for _ in range(kept_count):
        begin = at + _SIZE.size
        at = begin + _SIZE.unpack_from(packed, at)[0]
        kept.append(packed[begin:at])
    left_out = list(struct.unpack_from(f">{left_out_count}I", packed, at))
    at += 4 * left_out_count
    changed_tags = {}
    for _ in range(changed_count):
        score, earlier_count, key_size = _CHANGED_TAG.unpack_from(packed, at)
        at += _CHANGED_TAG.size + key_size
        earlier = struct.unpack_from(f">{earlier_count}I", packed, at)
        changed_tags[packed[at - key_size : at].decode()] = TagHistory(score, earlier)
        at += 4 * earlier_count
    if at != len(packed):
        raise ValueError(f"origins of {at} bytes in {len(packed)}")
    return OriginSet(kept, left_out, changed_tags)


def _pack(origins: OriginSet) -> bytes:
    kept, left_out, changed_tags = origins
    if len(kept) == 1 and not left_out and not changed_tags:
        return kept[0]
    parts = [_HEADER.pack(len(kept), len(left_out), len(changed_tags))]
    parts.extend(_SIZE.pack(len(origin)) + origin for origin in kept)
    parts.append(struct.pack(f">{len(left_out)}I", *left_out))
    for key, (score, earlier) in changed_tags.items():
        encoded = key.encode()
        parts.append(_CHANGED_TAG.pack(score, len(earlier), len(encoded)) + encoded)
        parts.append(struct.pack(f">{len(earlier)}I", *earlier))
    return b"".join(parts)


def _checked_texts(origin: bytes) -> list[str] | None:
    """Decode an origin into field, measurement and tag keys and values. None if it is malformed."""
    try:
        texts = texts_of(origin)
    except ValueError:
        return None
    if len(texts) % 2 or origin[0] not in FIELD_TYPES or not (texts[0] and texts[1]):
        return None
    keys = texts[2::2]
    are_ascending = all(map(lt, ["", *keys], keys))
    return texts if are_ascending else None


def _tags(texts: list[str]) -> dict[str, str]:
    return dict(zip(texts[2::2], texts[3::2], strict=True))


def _entity(texts: list[str]) -> tuple[str, ...] | None:
    """Return the parts of Home Assistant's origin that name its series, or None for another origin."""
    tags = _tags(texts)
    if "domain" not in tags or "entity_id" not in tags:
        return None
    leading = next((tags[key] for key in SENSOR_TAGS if key in tags), "")
    return texts[0], texts[1], tags["domain"], tags["entity_id"], leading


def _note_changes(histories: dict[str, TagHistory], before: dict[str, str], after: dict[str, str]) -> None:
    """Raise the change score of each tag that differs between `before` and `after`, in place in `histories`.

    A missing tag counts as empty. Above CHANGED_TAGS_MAX tags, those with the lowest scores are dropped.
    """
    for key in sorted({key for key, _ in before.items() ^ after.items()}):
        score, earlier = histories.get(key, TagHistory())
        checksum = crc32(after.get(key, "").encode())
        score += RETURN_SCORE if checksum in earlier else 1
        earlier = (*earlier, crc32(before.get(key, "").encode()))[-EARLIER_VALUES_MAX:]
        histories[key] = TagHistory(min(score, CHANGING_SCORE), earlier)
    for key in sorted(histories, key=lambda key: -histories[key].score)[CHANGED_TAGS_MAX:]:
        del histories[key]
