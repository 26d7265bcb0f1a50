"""Builds the commands that messages suggest, so that a name stays one word when the owner pastes it. Pure functions.

The pages have the same in web/static/shell.js.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable


def shell_command(program: str, *arguments: object, options: Iterable[object] = ()) -> str:
    """Return a command line with its positional `arguments` and its `options` quoted.

    program: our own words, such as `sudo raftberry token revoke`. They are not quoted. Empty for a part of a line.
    options: flags and their values, word by word.
    """
    has_dash = any(str(one).startswith("-") for one in arguments)
    words = (*options, "--", *arguments) if has_dash else (*arguments, *options)
    return " ".join((program, *(shell_word(str(one)) for one in words))).lstrip()


def shell_word(text: str) -> str:
    """Quote one word, such as the value of an option."""
    if all(map(_is_shown, text)):
        return shlex.quote(text)
    inside = "".join(one if _is_shown(one) and one not in "'\\!" else _as_bytes(one) for one in text)
    return f"$'{inside}'"


def _is_shown(character: str) -> bool:
    # Messages put commands between backticks, so one in a name would seem to end the command.
    return character.isprintable() and character != "`"


def _as_bytes(character: str) -> str:
    return "".join(f"\\x{byte:02x}" for byte in character.encode(errors="surrogateescape"))
