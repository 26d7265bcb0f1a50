"""The owner, who types at terminals and taps on the phone, and the record of what each event asked and told."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Mapping
from typing import Final

from msgspec import Struct, field
from playwright.sync_api import expect

from tests.system.house.machines import Machine
from tests.system.house.phone import Phone
from tests.system.house.terminal import type_at_terminal

_WIDTH: Final = 120


class Row(Struct):
    """One event of the table. `lines` are what was done and told, in order: a kind and a text."""

    title: str
    lines: list[tuple[str, str]] = field(default_factory=list)
    gaps_s: dict[str, float] = field(default_factory=dict)
    reading_count: int = 0

    def count(self, kind: str) -> int:
        return sum(one == kind for one, _ in self.lines)

    def details(self) -> str:
        lines = (
            textwrap.fill(f"  {kind:<7} {text}", _WIDTH, subsequent_indent=" " * 10)
            for kind, text in self.lines
        )
        return "\n".join([self.title, *lines])


class Owner:
    """`row` is the record of the present event."""

    def __init__(self, phone: Phone, *, is_quick: bool) -> None:
        """With `is_quick`, the owner does not wait for messages that come after two minutes."""
        self.phone = phone
        self.row = Row("")
        self._is_quick = is_quick
        self._noted_messages = 0
        self._earlier_messages = 0

    def begin(self, title: str) -> None:
        print(title, flush=True)
        self.row = Row(title)
        self._earlier_messages = self._noted_messages

    def note(self, kind: str, text: str) -> None:
        """Record a line, behind the messages that have come before it."""
        self.note_messages()
        self._add(kind, re.sub(r"(rb[jt]1_)\S+", r"\1…", text))

    def note_messages(self) -> None:
        for message in self.phone.messages()[self._noted_messages :]:
            self._noted_messages += 1
            self._add("target", message.partition(" ")[2])

    def type(self, pi: Machine, line: str, answers: Mapping[str, str] | None = None) -> str:
        """Type a command at a terminal, and return its output. `answers` has the ends of its questions, in order."""
        self.note("typed", f"{pi.name}$ {line}")
        return type_at_terminal(pi, line, answers)

    def tap(self, name: str) -> None:
        self.note("tapped", name)
        self.phone.tap(name)

    def scan(self, output: str) -> None:
        """Open the link that a command has printed."""
        self.phone.scan(re.findall(r"https://\S+#login=[\w-]+", output)[-1])

    def sees(self, pattern: str, picture: str = "") -> None:
        """Wait until Home's line about the cluster matches. The page is never reloaded."""
        self.phone.go("Home")
        line = self.phone.page.locator(".cluster-line, .lost-node").first
        expect(line).to_contain_text(re.compile(pattern))
        self.note("Home", line.inner_text())
        if picture:
            self.phone.shoot(picture)

    def sees_problem(self, sentence: str, details: str, picture: str) -> None:
        """Wait until Home names a problem, and the page Cluster has its details."""
        self.sees(sentence, picture)
        self.phone.page.evaluate("location.hash = '#/cluster'")
        expect(self.phone.page.get_by_role("status", name="Problems")).to_contain_text(re.compile(details))
        self.phone.go("Home")

    def hears(self, words: str, *, is_late: bool = True) -> None:
        """Wait for a message of this event. `is_late` says that it is sent after two minutes, or ends such a one."""
        if not (is_late and self._is_quick):
            self.phone.wait_for_message(words, skipped=self._earlier_messages)
            self.note_messages()

    def _add(self, kind: str, text: str) -> None:
        self.row.lines.append((kind, text))
        print(f"  {kind:<7} {text}", flush=True)
