"""What the clients saw, and the checker's verdict on it."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final, Literal

import msgspec
from msgspec import Struct

from tests.system.commands import run

Kind = Literal["get", "put", "cas", "delete", "transact", "list", "write", "latest"]
"""`write` and `latest` act on a series, `transact` and `list` on a pair of keys, the others on a key.

`cas` is a put with a condition. `transact` gives both keys one value, on a condition for each.
"""

Outcome = Literal["ok", "mismatch", "refused", "unknown"]
"""`mismatch`: a condition found another value, or a `delete` no key. `refused`: the node said NOT_APPLIED."""

READS: Final = ("get", "list", "latest")
CONDITIONAL: Final = ("cas", "transact")

TORN: Final = -1
"""What a `list` reads if the keys of a pair differ. Nobody writes it, so the checker rejects it."""

REQUIRED: Final = (
    "get ok", "put ok", "cas ok", "cas mismatch", "delete ok", "delete mismatch", "write ok", "latest ok",
    "transact ok", "transact mismatch", "list ok",
)  # fmt: skip


class Operation(Struct, frozen=True):
    """One line of a history. A read that failed has none, since it tells nothing."""

    client: int
    node: str
    """The node that was asked last."""

    object: str
    kind: Kind
    outcome: Outcome
    call_ns: int
    return_ns: int
    value: int = 0
    """What was written or read. No value is written twice, and 0 means none."""

    expected: int = 0
    """The value whose revision a `cas` or a `transact` names."""

    revision: int = 0
    """The key's mod_revision, if the answer had one."""


class Verdict(Struct, frozen=True):
    """The objects of a history, by the result of their search. `undecided` ones ran out of time."""

    accepted: tuple[str, ...] = ()
    rejected: tuple[str, ...] = ()
    undecided: tuple[str, ...] = ()

    @property
    def is_linearizable(self) -> bool:
        return bool(self.accepted) and not self.rejected and not self.undecided


def judge(checker: Path, history: Sequence[Operation], file: Path) -> Verdict:
    """Write the history to the file, and run the checker on it."""
    file.write_bytes(msgspec.json.Encoder().encode_lines(history))
    return msgspec.json.decode(run(checker, file), type=Verdict)


def missing_operations(history: Sequence[Operation]) -> list[str]:
    """Return what a history must still contain, so that its acceptance says something about the whole model."""
    seen = {f"{one.kind} {one.outcome}" for one in history}
    missing = [wanted for wanted in REQUIRED if wanted not in seen]
    if not any(one.outcome == "unknown" for one in history):
        missing.append("a write of unknown outcome")
    return missing
