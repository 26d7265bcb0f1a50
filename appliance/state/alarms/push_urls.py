"""Addresses of Telegram, Gotify and Pushover: the URL of the service's API, with the keys as its query.

Pure functions.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from appliance.errors import InvalidArgument
from appliance.state.alarms.url_parts import parameters_of


class _UrlPattern(NamedTuple):
    """The URL of one service. path, required and optional have regular expressions."""

    example: str
    path: str
    required: Mapping[str, str]
    optional: Mapping[str, str]


_FORMS: Final = {
    "telegram": _UrlPattern(
        "https://api.telegram.org/botTOKEN/sendMessage?chat_id=CHAT",
        r".*/bot\d+(:|%3[Aa])[\w-]+/sendMessage",
        {"chat_id": r"-?\d+|@\w+"},
        {"message_thread_id": r"\d{1,18}"},
    ),
    "gotify": _UrlPattern(
        "https://HOST/message?token=TOKEN",
        r".*/message",
        {"token": r"[\w.-]+"},
        {"priority": r"\d|10"},
    ),
    "pushover": _UrlPattern(
        "https://api.pushover.net/1/messages.json?token=APP_TOKEN&user=USER_KEY",
        r".*/1/messages\.json",
        {"token": r"[A-Za-z0-9]{30}", "user": r"[A-Za-z0-9]{30}"},
        {"priority": r"-2|-1|0|1", "device": r"[\w,-]+", "sound": r"[\w-]+"},
    ),
}

PUSH_KINDS: Final = tuple(_FORMS)


def split_push_path(kind: str, path_and_query: str) -> tuple[str, dict[str, str]]:
    """Return the path and the parameters of a service's URL. Raises InvalidArgument."""
    form = _FORMS[kind]
    example = f"a target of {kind.title()} is {form.example}"
    path, _, query = path_and_query.partition("?")
    if not re.fullmatch(form.path, path, re.ASCII):
        raise InvalidArgument("url", example)
    parameters = parameters_of(query, example, required=tuple(form.required), optional=tuple(form.optional))
    patterns = {**form.required, **form.optional}
    for name, value in parameters.items():
        if not re.fullmatch(patterns[name], value, re.ASCII):
            raise InvalidArgument("url", f"{kind.title()} takes no such `{name}`: {example}")
    return path.replace("%3A", ":").replace("%3a", ":"), parameters
