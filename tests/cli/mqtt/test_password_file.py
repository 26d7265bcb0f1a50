"""Mosquitto's password file is taken whole, or refused with the number of a line."""

from __future__ import annotations

from base64 import b64encode
from hashlib import pbkdf2_hmac
from io import BytesIO

import pytest

from appliance.cli.mqtt.password_file import FILE_BYTES_MAX, read_password_file
from appliance.errors import InvalidArgument
from appliance.node.access.passwords import parse_hash
from tests.node.access.mosquitto_hashes import MOSQUITTO_HASHES

HASH = MOSQUITTO_HASHES["pbkdf2"]


def test_comments_empty_lines_and_windows_line_ends_are_passed_over() -> None:
    content = f"\ufeff# users\r\n\r\nküche 1:{HASH}\r\n b : {HASH} ".encode()
    assert read_password_file(BytesIO(content.ljust(FILE_BYTES_MAX))) == {"küche 1": HASH, "b": HASH}


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (b"b:hush", "line 2: the password is not hashed: remove the line"),
        (b"b:PBKDF2$sha256$901$hush$hush", "line 2: only PBKDF2 with sha512"),
        (b"b:pbkdf2-sha512$i=1$hush$hush", "line 2: the hash is cut off"),
        (b"b:$hush", "line 2: it is no hash"),
        (b"hush", "line 2: it is not NAME:HASH"),
        (b"\xffhush:x", "line 2: it is not UTF-8"),
        (f"a:{HASH}".encode(), "line 2: the user 'a' is there twice"),
        (f"b:{HASH[:-30]}".encode(), "line 2: the hash does not have"),
        (b" " * FILE_BYTES_MAX, "more than"),
    ],
    ids=range(9),
)
def test_a_wrong_line_is_named_and_not_quoted(line: bytes, reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason) as refusal:
        read_password_file(BytesIO(f"a:{HASH}\n".encode() + line))
    assert "hush" not in str(refusal.value)


def test_a_hash_of_home_assistants_add_on_becomes_one_that_every_version_checks() -> None:
    salt = bytes(range(16))
    line = b"$".join(
        [b"a:PBKDF2$sha512$1000", b64encode(salt), b64encode(pbkdf2_hmac("sha512", b"hush", salt, 1000))]
    )
    stored = read_password_file(BytesIO(line))["a"]
    assert stored.startswith("$7$")
    assert [parse_hash(stored).matches(each) for each in (b"hush", b"other")] == [True, False]


def test_only_a_file_without_hashes_gets_the_advice_to_hash_it() -> None:
    with pytest.raises(InvalidArgument, match="mosquitto_passwd -U"):
        read_password_file(BytesIO(b"a:hush\nb:hush"))


def test_a_file_in_utf16_is_read() -> None:
    assert read_password_file(BytesIO(f"küche:{HASH}\r\n".encode("utf-16"))) == {"küche": HASH}
