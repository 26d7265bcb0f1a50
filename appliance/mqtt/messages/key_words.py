"""Tells by the last words of a key whether its value is an identifier or a secret. Pure functions."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from appliance.mqtt.messages.lenient_json import EXACT_DIGITS_MAX

KEY_END_CHARACTERS: Final = 32
"""The end of a key that is examined, so that a huge key costs no more than a short one."""

_WORD: Final = re.compile(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+")

_IDENTIFIER_WORDS: Final = frozenset((
    "addr", "address", "appeui", "bssid", "chipid", "devaddr", "deveui", "deviceid", "eui", "firmware", "guid",
    "hwid", "iccid", "id", "idx", "imei", "imsi", "mac", "serial", "serialno", "serialnr", "serialnumber", "sn",
    "ssid", "tid", "uid", "uuid", "version",
))  # fmt: skip
"""The last word of a key, or its last two words joined, if its value names something."""

_SECRET_WORDS: Final = frozenset((
    "accesscode", "accesskey", "accesstoken", "actioncode", "apikey", "apitoken", "appkey", "appskey", "authkey",
    "authtoken", "bindkey", "credentials", "encryptionkey", "irk", "irks", "localkey", "mastercode", "masterpin",
    "mqttpass", "networkkey", "nwkskey", "passcode", "passkey", "passphrase", "pincode", "pincodes", "privatekey",
    "psk", "pwd", "secret", "secretkey", "sharedkey", "simpin", "token", "unlockcode", "usercode", "usercodes",
    "userpin", "wifikey", "wifipass", "wpakey",
))  # fmt: skip
"""The same for a value that gives access. `pin`, `code`, `key` and `pass` alone also name inputs, errors and counts."""

_PASSWORD_WORDS: Final = ("passwd", "password", "passwort", "pswd")
"""These end no other word, so they also count without a separator, as in `wifipassword`."""


def is_identifier(key: str, value: object) -> bool:
    """Return whether a value is an identifier rather than a measurement, by its key's last words or its many digits."""
    if isinstance(value, str) and len(value) > EXACT_DIGITS_MAX and value.isdigit():
        return True
    return not _IDENTIFIER_WORDS.isdisjoint(_endings(key[-KEY_END_CHARACTERS:]))


def is_secret_key(key: str) -> bool:
    return _is_secret_end(key[-KEY_END_CHARACTERS:])


@lru_cache(maxsize=4_096)
def _is_secret_end(end: str) -> bool:
    return any(ending in _SECRET_WORDS or ending.endswith(_PASSWORD_WORDS) for ending in _endings(end))


def _endings(end: str) -> list[str]:
    """Return the last word of a key's end, and its last two words joined, in lower case."""
    words = _WORD.findall(end.replace("WiFi", "Wifi"))
    return ["".join(words[-count:]).lower() for count in (1, 2)]
