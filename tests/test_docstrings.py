"""The first words of all docstrings and test names: verbs for functions, and no pronoun or field name for the rest."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]

FOLDERS = ("appliance", "benchmarks", "clients", "docs", "packaging", "tests")

FROZEN = ROOT / "tests/state/objects"
"""An earlier state machine, which tests use as a model. It is never edited."""

VERBS = frozenset(
    [
        "Abandon",
        "Acknowledge",
        "Adapt",
        "Add",
        "Admit",
        "Allow",
        "Announce",
        "Answer",
        "Append",
        "Apply",
        "Ask",
        "Assert",
        "Begin",
        "Bind",
        "Boot",
        "Break",
        "Bring",
        "Build",
        "Call",
        "Cancel",
        "Capture",
        "Change",
        "Check",
        "Choose",
        "Clear",
        "Close",
        "Collect",
        "Commit",
        "Compare",
        "Compile",
        "Complete",
        "Compress",
        "Compute",
        "Confirm",
        "Connect",
        "Continue",
        "Convert",
        "Copy",
        "Correct",
        "Count",
        "Crash",
        "Create",
        "Cut",
        "Decode",
        "Delay",
        "Delete",
        "Deliver",
        "Describe",
        "Detach",
        "Dial",
        "Discard",
        "Do",
        "Download",
        "Draw",
        "Drop",
        "Encode",
        "End",
        "Escape",
        "Examine",
        "Exchange",
        "Extend",
        "Fail",
        "Fetch",
        "Fill",
        "Find",
        "Finish",
        "Flip",
        "Follow",
        "Forget",
        "Fork",
        "Format",
        "Forward",
        "Found",
        "Free",
        "Freeze",
        "Give",
        "Group",
        "Handle",
        "Hide",
        "Hold",
        "Ignore",
        "Imitate",
        "Implement",
        "Import",
        "Inject",
        "Install",
        "Issue",
        "Join",
        "Judge",
        "Keep",
        "Kill",
        "Let",
        "List",
        "Listen",
        "Load",
        "Lock",
        "Log",
        "Look",
        "Lose",
        "Make",
        "Mark",
        "Match",
        "Measure",
        "Merge",
        "Move",
        "Name",
        "Note",
        "Open",
        "Parse",
        "Pass",
        "Post",
        "Prepare",
        "Press",
        "Print",
        "Probe",
        "Process",
        "Propose",
        "Publish",
        "Put",
        "Queue",
        "Raise",
        "Read",
        "Reconnect",
        "Record",
        "Recover",
        "Refuse",
        "Regenerate",
        "Relay",
        "Release",
        "Reload",
        "Remove",
        "Rename",
        "Renew",
        "Repair",
        "Replace",
        "Replicate",
        "Report",
        "Request",
        "Reserve",
        "Reset",
        "Restart",
        "Restore",
        "Resume",
        "Return",
        "Rewrite",
        "Run",
        "Save",
        "Say",
        "Schedule",
        "Send",
        "Serve",
        "Set",
        "Show",
        "Shut",
        "Skip",
        "Sort",
        "Split",
        "Spool",
        "Spread",
        "Stall",
        "Start",
        "Stop",
        "Store",
        "Stream",
        "Suggest",
        "Survey",
        "Take",
        "Tell",
        "Transfer",
        "Translate",
        "Treat",
        "Trim",
        "Truncate",
        "Try",
        "Turn",
        "Type",
        "Update",
        "Upgrade",
        "Verify",
        "Visit",
        "Wait",
        "Wake",
        "Watch",
        "Withdraw",
        "Wrap",
        "Write",
        "Yield",
    ]
)

PREPOSITIONS_AND_PRONOUNS = frozenset(
    [
        "About",
        "After",
        "As",
        "At",
        "Before",
        "Behind",
        "By",
        "For",
        "From",
        "In",
        "Into",
        "Of",
        "On",
        "Over",
        "To",
        "Under",
        "Until",
        "With",
        "Without",
        "Everybody",
        "He",
        "It",
        "Nobody",
        "She",
        "Somebody",
        "They",
        "Those",
        "We",
        "What",
        "Whatever",
        "Who",
        "Whoever",
        "Whom",
        "Whose",
        "You",
    ]
)

FIELD_NAME = re.compile(r"`?[a-z_]\w*`?(, `?\w+`?)*( None| 0)?:|`?[a-z]+_\w+`? ")
"""An opening that explains a field, such as `rows: by key`, before the text has said what the whole is."""

VAGUE_SUBJECT = re.compile(
    r"test_(who|what|it|they|those)_|\w*_(whoever|nobody|somebody|anybody|everybody)(_|$)|test_whatever_"
)
"""A test name that has a pronoun where it should name the thing that acts."""

COMMAND_HELP = "\b"
"""The mark of click before lines that it must not wrap. It stands in the help of commands, which is text for users."""


def first_word(text: str) -> str:
    """Return the first word, without the punctuation around it."""
    return text.split()[0].strip(".,:;()`") if text.split() else ""


def is_value(node: ast.AST) -> bool:
    """Return whether a function is a property, whose docstring may name it, or a test."""
    decorators = [ast.unparse(one) for one in getattr(node, "decorator_list", ())]
    return "property" in decorators or getattr(node, "name", "").startswith("test_")


def blocks(node: ast.AST) -> Iterator[ast.AST]:
    """Yield a node and all statements within it. Skipping the expressions saves most of the time."""
    yield node
    for field in ("body", "orelse", "finalbody", "handlers", "cases"):
        for inner in getattr(node, field, ()):
            yield from blocks(inner)


def begins_well(text: str, owner: ast.AST | None) -> bool:
    """Return whether a docstring has an allowed opening. The text below a value has no owner."""
    if COMMAND_HELP in text:
        return True
    if isinstance(owner, ast.FunctionDef | ast.AsyncFunctionDef) and not is_value(owner):
        return first_word(text) in VERBS
    # A module has no fields. That of a command begins with the command's name and a colon.
    if not isinstance(owner, ast.Module) and FIELD_NAME.match(text):
        return False
    return first_word(text) not in PREPOSITIONS_AND_PRONOUNS


def complaints(source: str) -> Iterator[tuple[int, str]]:
    """Yield the line and first word of each docstring that begins badly, and the line and name of each such test."""
    for node in blocks(ast.parse(source)):
        for place, statement in enumerate(getattr(node, "body", ())):
            match statement:
                case ast.Expr(value=ast.Constant(value=str() as text)):
                    if not begins_well(text, node if place == 0 else None):
                        yield statement.lineno, first_word(text)
                case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                    if name.startswith("test_") and VAGUE_SUBJECT.match(name):
                        yield statement.lineno, name


@pytest.mark.parametrize("folder", FOLDERS)
def test_docstrings_and_test_names_begin_with_a_verb_or_a_noun(folder: str) -> None:
    files = [path for path in sorted((ROOT / folder).rglob("*.py")) if not path.is_relative_to(FROZEN)]
    assert files
    wrong = [
        f"{path.relative_to(ROOT)}:{line}: {word}"
        for path in files
        for line, word in complaints(path.read_text(encoding="utf-8"))
    ]
    assert not wrong, "\n".join(["reword these, or add a missing verb to VERBS:", *wrong])


@pytest.mark.parametrize(
    ("source", "words"),
    [
        ('"What is here."', ["What"]),
        ('"serve: runs a node."', []),
        ('X = 1; "For all."', ["For"]),
        ('def f(): "The value."', ["The"]),
        ('def f(): "Return it."', []),
        ('class A:\n    def f(self): "The value."', ["The"]),
        ('class A: "rows: by key."', ["rows"]),
        ('class A: "sensor, metric: globs."', ["sensor"]),
        ('class A: "keep_ns 0: for ever."', ["keep_ns"]),
        ('class A: "`row_count` counts rows."', ["row_count"]),
        ('class A: "A table. rows: by key."', []),
        ("def test_what_is_old_goes(): ...", ["test_what_is_old_goes"]),
        ("async def test_a_stop_wakes_nobody(): ...", ["test_a_stop_wakes_nobody"]),
        ("def test_an_error_says_what_to_do(): ...", []),
    ],
)
def test_only_bad_openings_are_reported(source: str, words: list[str]) -> None:
    assert [word for _, word in complaints(source)] == words
