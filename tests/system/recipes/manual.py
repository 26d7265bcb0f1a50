"""Types commands only if the manual has them, and knows which ones of it were never typed."""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from msgspec import Struct

from tests.docs.pages import ROOT, code_of
from tests.system.house.machines import Machine
from tests.system.house.terminal import type_at_terminal

_COMMAND: Final = re.compile(r"^(?:\$ )?((?:sudo|raftberry|echo) .*)", re.MULTILINE)
_TYPED_OTHERWISE: Final = re.compile(
    r"sudo (mount |systemctl daemon-reload|raftberry join \S+ rbj1_)|raftberry backup /media/usb/off-site/"
)
"""A USB disk needs a kernel of its own, a `join` is typed as the real invite printed it, and a script is saved."""

_ASKS: Final = re.compile(r"sudo raftberry (restore (?!--check)|import |recover$)")


class Passage(Struct, frozen=True):
    """A page of the manual from the heading `first` up to the heading `end`, or else to the page's end."""

    page: str
    first: str
    end: str | None = None

    def read(self) -> str:
        text = (ROOT / "docs" / self.page).read_text()
        end = text.index(f"\n## {self.end}\n") if self.end else len(text)
        return text[text.index(f"\n## {self.first}\n") : end]


class Manual:
    def __init__(self, transcript: Path, passages: Sequence[Passage]) -> None:
        self._commands: set[str] = set()
        self.untyped: set[str] = set()
        for code in code_of("\n".join(passage.read() for passage in passages)):
            commands = _COMMAND.findall(code.text)
            self._commands.update(commands)
            if code.kind != "span":
                self.untyped.update(line for line in commands if not _TYPED_OTHERWISE.match(line))
        self._transcript = transcript

    def type(self, pi: Machine, line: str, **placeholders: str) -> str:
        """Type a command of the manual, with words such as FILE filled in, and return its output."""
        assert line in self._commands, f"the manual does not say: {line}"
        self.untyped.discard(line)
        return self.type_any(pi, " ".join(placeholders.get(word, word) for word in line.split()))

    def type_any(self, pi: Machine, line: str) -> str:
        began_s = time.monotonic()
        output = type_at_terminal(pi, line, {"[y/N]: ": "y"} if _ASKS.match(line) else {})
        print(
            f"  [{time.monotonic() - began_s:5.1f} s] {pi.name}$ {re.sub('rbj1_[^ ]+', '…', line)}",
            flush=True,
        )
        with self._transcript.open("a") as file:
            file.write(f"{pi.name}$ {line}\n{output}\n")
        return output
