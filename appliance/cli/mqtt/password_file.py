"""Reads the password file of Mosquitto, or of its add-on for Home Assistant: a line NAME:HASH for each user."""

from __future__ import annotations

from typing import BinaryIO, Final

from appliance.errors import InvalidArgument
from appliance.limits import MIB
from appliance.node.access.passwords import parse_hash
from appliance.util.marked_text import unmarked

FILE_BYTES_MAX: Final = MIB

_ADD_ON_PREFIX: Final = "PBKDF2$sha512$"
"""The add-on's hash has the same function and fields as Mosquitto's `$7$`."""

_BY_HAND: Final = "remove the line, and give this user its password with `raftberry mqtt user add`"


def read_password_file(file: BinaryIO) -> dict[str, str]:
    """Parse a Mosquitto password file into hashes by user.

    Raises InvalidArgument for the first bad line, without quoting it: it may hold a plain password.
    """
    content = file.read(FILE_BYTES_MAX + 1)
    if len(content) > FILE_BYTES_MAX:
        raise InvalidArgument("file", f"it has more than {FILE_BYTES_MAX} bytes; no user was imported")
    content = unmarked(content)
    hashes: dict[str, str] = {}
    has_hashes = any(line.count(b"$") >= 3 for line in content.splitlines())
    for number, line in enumerate(content.splitlines(), start=1):
        try:
            text = line.decode("utf-8-sig").strip()
            if text and not text.startswith("#"):
                name, password_hash = _user_of(text, has_hashes=has_hashes)
                if name in hashes:
                    raise ValueError(f"the user {name!r} is there twice")
                hashes[name] = password_hash
        except ValueError as error:
            reason = "it is not UTF-8" if isinstance(error, UnicodeDecodeError) else error
            raise InvalidArgument("file", f"line {number}: {reason}; no user was imported") from None
    if not hashes:
        raise InvalidArgument("file", "it names no user")
    return hashes


def _user_of(line: str, *, has_hashes: bool) -> tuple[str, str]:
    name, _, password_hash = (part.strip() for part in line.partition(":"))
    if not name or not password_hash:
        raise ValueError("it is not NAME:HASH")
    if password_hash.startswith(_ADD_ON_PREFIX):
        password_hash = "$7$" + password_hash.removeprefix(_ADD_ON_PREFIX)
    elif password_hash.startswith("PBKDF2$"):
        raise ValueError(f"only PBKDF2 with sha512 is taken: {_BY_HAND}")
    elif not password_hash.startswith("$") and password_hash.count("$") < 3:
        # `-U` would hash the hashes of the other lines a second time.
        remedy = _BY_HAND if has_hashes else "`mosquitto_passwd -U FILE` hashes a file of plain passwords"
        raise ValueError(f"the password is not hashed: {remedy}")
    parse_hash(password_hash)
    return name, password_hash
