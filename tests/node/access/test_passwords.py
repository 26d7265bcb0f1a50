"""Hashes of passwords: our own, and those of Mosquitto's files."""

from __future__ import annotations

import random
from base64 import b64encode
from contextlib import nullcontext

import pytest

from appliance.limits import MQTT_TEXT_BYTES_MAX
from appliance.node.access.passwords import hash_password, parse_hash
from tests.node.access.mosquitto_hashes import MOSQUITTO_HASHES

STORED = "$scrypt$ln=12,r=8,p=1$BaCnhieDt8Ob0kLHDH29vw==$/rLnmbAYoQxoJPgMIlGITNv+eVAy2BVT3OxdaftnWpE="
"""A hash of `secret` as clusters have stored it."""


@pytest.mark.parametrize("text", [*MOSQUITTO_HASHES.values(), STORED])
@pytest.mark.slow
def test_a_hash_matches_only_its_password(text: str) -> None:
    parsed = parse_hash(text)
    assert [parsed.matches(each) for each in (b"secret", b"Secret", b"secret ", b"")] == [
        True,
        False,
        False,
        False,
    ]


def test_each_hash_has_its_own_salt() -> None:
    first, second = hash_password(b"\xff\0a"), hash_password(b"\xff\0a")
    assert first != second
    assert parse_hash(first).matches(b"\xff\0a")


@pytest.mark.parametrize(
    ("name", "usual", "largest", "too_large"),
    [
        ("pbkdf2", "$101$", "$1000000$", "$1000001$"),
        ("argon2", "m=19456", "m=65536", "m=65537"),
        ("argon2", "t=2", "t=10", "t=11"),
        ("argon2", "p=1", "p=16", "p=17"),
    ],
)
def test_a_hash_that_would_cost_too_much_is_refused(
    name: str, usual: str, largest: str, too_large: str
) -> None:
    parse_hash(MOSQUITTO_HASHES[name].replace(usual, largest))
    with pytest.raises(ValueError, match="at most"):
        parse_hash(MOSQUITTO_HASHES[name].replace(usual, too_large))


def test_a_damaged_hash_is_refused_without_being_quoted_or_can_be_checked() -> None:
    rng = random.Random(1)
    cheap = MOSQUITTO_HASHES["argon2"].replace("m=19456", "m=8")
    refusals = []
    for _ in range(2_000):
        text = rng.choice([MOSQUITTO_HASHES["sha512"], MOSQUITTO_HASHES["pbkdf2"], cheap])
        at = rng.randrange(len(text))
        text = (
            text[:at] + rng.choice(["", "$", "0", "=", "é", ","]) + text[at + rng.choice([0, 1, 20, 200]) :]
        )
        try:
            parsed = parse_hash(text)
        except ValueError as error:
            refusals.append((text, str(error)))
        else:
            assert not parsed.matches(b"wrong")
    assert 1_000 < len(refusals) < 2_000
    assert not [text for text, reason in refusals if len(text) > 20 and text in reason]


@pytest.mark.parametrize(
    ("scheme", "salt_bytes", "digest_bytes", "is_taken"),
    [
        ("$argon2id$v=19$m=16,t=1,p=2", 8, 16, True),
        ("$argon2id$v=19$m=15,t=1,p=2", 8, 16, False),
        ("$argon2id$v=19$m=16,t=1,p=2", 7, 16, False),
        ("$argon2id$v=19$m=16,t=1,p=2", 8, 15, False),
        ("$6", 8, 63, False),
        ("$5", 8, 64, False),
    ],
)
def test_a_hash_needs_enough_salt_digest_and_memory(
    scheme: str, salt_bytes: int, digest_bytes: int, is_taken: bool
) -> None:
    text = "$".join([scheme, *(b64encode(bytes(size)).decode() for size in (salt_bytes, digest_bytes))])
    with nullcontext() if is_taken else pytest.raises(ValueError):
        assert not parse_hash(text).matches(b"secret")


@pytest.mark.parametrize(
    ("size", "salt_end", "is_taken"),
    [(MQTT_TEXT_BYTES_MAX, "", True), (MQTT_TEXT_BYTES_MAX + 1, "", False), (120, "!!!!", False)],
)
def test_a_hash_has_a_greatest_length_and_only_base64(size: int, salt_end: str, is_taken: bool) -> None:
    # The iterations' digits leave the salt a length that base64 can have.
    text = next(
        f"$7${'1' * digits}${salt_end.rjust(size - digits - 91, 'A')}${'A' * 86}"
        for digits in (1, 2, 3, 4)
        if (size - digits - 91) % 4 == 3
    )
    with nullcontext() if is_taken else pytest.raises(ValueError, match="it is no hash"):
        assert len(parse_hash(text).digest) == 64


def test_our_hash_has_a_salt_of_16_bytes_and_a_digest_of_32() -> None:
    parsed = parse_hash(hash_password(b"secret"))
    assert (len(parsed.salt), len(parsed.digest)) == (16, 32)
