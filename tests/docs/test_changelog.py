"""The changelog names whatever a release has offered to programs, and this version has removed or changed.

The gRPC API may only grow.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

import click
import msgspec
import pytest
from google.protobuf import text_format
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool

from tests.docs.pages import ROOT, code_of
from tests.docs.surface import (
    EXISTS,
    FOLDER,
    REQUIRED,
    Fact,
    of_command,
    of_proto_file,
    of_python,
    of_section,
    recorded,
    surface,
)

CHANGELOG = (ROOT / "CHANGELOG.md").read_text("utf-8")
RELEASES = {path.name.removesuffix(".json.xz"): path for path in FOLDER.iterdir()}

REWORDED = {
    Fact("raftberry alarm set", "--to", "default all"),
    Fact("raftberry price set", "--per-day", "default that which held on this date, or 0"),
}
"""The defaults that the help describes in other words today. The release's commands still do the same."""


def words_of(text: str) -> list[str]:
    return re.findall(r"[\w-]+", text)


def path_of(fact: Fact) -> tuple[str, ...]:
    return (*words_of(fact.owner), *words_of(fact.name))


def broken(before: set[Fact], now: set[Fact]) -> set[Fact]:
    """Return the facts that no longer hold, and the new requirements. Those of a removed name are left out."""
    known = {path_of(fact) for fact in before}
    lost = {fact for fact in before - now if fact.detail != REQUIRED}
    removed = {path_of(fact) for fact in lost if fact.detail == EXISTS}
    demanded = {
        fact for fact in now - before if fact.detail == REQUIRED and tuple(words_of(fact.owner)) in known
    }
    return demanded | {
        fact
        for fact in lost
        if tuple(words_of(fact.owner)) not in removed
        and (fact.detail == EXISTS or path_of(fact) not in removed)
    }


def spellings(fact: Fact, facts: set[Fact], changed: set[Fact]) -> list[str]:
    """Return the runs of words that a row must have in its code to name a fact."""
    is_command = fact.owner.split()[0] == "raftberry"
    owner = " ".join(words_of(fact.owner)[1 if is_command else -1 :])
    if fact.name.startswith("argument "):
        return [owner]
    if is_command and not fact.name.startswith("-"):
        return [f"{owner} {fact.name}".strip()]
    if fact.owner.startswith("raftberry_") and "." not in fact.owner:
        return [fact.name]
    # A common option, such as --timeout, changes for a hundred commands at once.
    owners = {one.owner for one in facts if one.name == fact.name}
    if len(owners) > 1 and owners <= {one.owner for one in changed if one.name == fact.name}:
        return [fact.name]
    return [fact.name] if owner in ("", "v1") else [owner, fact.name]


def unnamed(before: set[Fact], now: set[Fact], changelog: str) -> list[Fact]:
    """Return the broken facts that no row of a table names. Only a row has an upgrade step."""
    rows = [
        "".join(f" {' '.join(words_of(code.text))} |" for code in code_of(line))
        for line in changelog.splitlines()
        if line.startswith("|")
    ]
    changed = broken(before, now)
    wanted = {fact: spellings(fact, before, changed) for fact in sorted(changed)}
    return [
        fact
        for fact, runs in wanted.items()
        if not any(all(f" {run} " in row for run in runs) for row in rows)
    ]


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES)
def test_the_changelog_names_each_removal_and_changed_default_since_a_release(release: str) -> None:
    since, heading, _ = CHANGELOG.partition(f"\n## {release}\n")
    before, now = recorded(RELEASES[release]) - REWORDED, surface()

    assert heading
    assert {fact.owner for fact in before & now} >= {
        *("raftberry mqtt source set", "raftberry.v1.QueryRequest", "api.v1.KeyValueService"),
        *("raftberry_client.Writer.write", "raftberry_grpc.Client.query", "storage"),
    }
    assert unnamed(before, now, since) == [], "give each a row with its upgrade step, or add it to REWORDED"


def test_the_previous_release_is_recorded() -> None:
    """The first section of the changelog is that of the version in the making."""
    assert re.findall(r"^## (.+)", CHANGELOG, re.MULTILINE)[1] in RELEASES


def broken_api(before: set[Fact], now: set[Fact]) -> list[Fact]:
    """Return what `buf breaking` would refuse by its strictest rules, those for files."""
    return sorted(fact for fact in before - now if fact.owner.startswith(("raftberry.v1", "api.v1")))


@pytest.mark.slow
def test_the_api_of_the_previous_release_has_only_grown() -> None:
    before = recorded(RELEASES[re.findall(r"^## (.+)", CHANGELOG, re.MULTILINE)[1]])

    assert Fact("raftberry.v1", "Readings", "reserves 3 to 4") in before
    assert broken_api(before, surface()) == []


API = """
    name: "a.proto" package: "raftberry.v1" syntax: "proto3" options { go_package: "v1" }
    message_type {
        name: "Ask" oneof_decl { name: "span" } reserved_range { start: 8 end: 9 } reserved_name: "old"
        field { name: "hours" number: 2 type: TYPE_INT64 oneof_index: 0 }
        field { name: "limit" number: 1 type: TYPE_INT64 json_name: "limit" }
    }
    enum_type { name: "Kind" value { name: "KIND_NONE" number: 0 } value { name: "KIND_ONE" number: 1 } }
    service { name: "Service" method { name: "Get" input_type: "Ask" output_type: "Ask" } }
"""


def api(text: str) -> set[Fact]:
    file = text_format.Parse(text, FileDescriptorProto())
    return set(of_proto_file(DescriptorPool().AddSerializedFile(file.SerializeToString())))


@pytest.mark.parametrize(
    ("old", "new", "is_breaking"),
    [
        ("a.proto", "b.proto", True),
        ('go_package: "v1"', 'go_package: "v2"', True),
        ('"span"', '"range"', True),
        ('json_name: "limit"', 'json_name: "most"', True),
        ('json_name: "limit"', "label: LABEL_REPEATED", True),
        ("number: 1 type: TYPE_INT64", "number: 1 type: TYPE_INT32", True),
        ("reserved_range { start: 8 end: 9 }", "", True),
        ('reserved_name: "old"', "", True),
        ("KIND_ONE", "KIND_FIRST", True),
        ('"Get"', '"Fetch"', True),
        ('output_type: "Ask"', 'output_type: "Ask" server_streaming: true', True),
        ('output_type: "Ask"', 'output_type: "Ask" options { idempotency_level: IDEMPOTENT }', True),
        ('"limit" }', '"limit" } field { name: "more" number: 3 type: TYPE_BOOL }', False),
        ('"old"', '"old" reserved_name: "older"', False),
    ],
)
def test_a_change_of_the_api_passes_only_if_it_adds(old: str, new: str, is_breaking: bool) -> None:
    assert old in API
    assert bool(broken_api(api(API), api(API.replace(old, new)))) == is_breaking


def command(*parameters: click.Parameter, name: str = "set") -> Iterable[Fact]:
    alarm = click.Group("alarm", [click.Command(name, params=list(parameters))])
    return of_command(click.Group(commands=[alarm]), "raftberry")


def option(*names: str, **settings: object) -> Iterable[Fact]:
    return command(click.Option(names or ["--for"], **settings))


def message(**field: object) -> Iterable[Fact]:
    fields = [{"name": "limit", "number": 1, "type": "TYPE_INT64"} | field]
    file = FileDescriptorProto(
        name="a", package="raftberry.v1", message_type=[{"name": "Ask", "field": fields}]
    )
    return of_proto_file(DescriptorPool().AddSerializedFile(file.SerializeToString()))


def client(**members: object) -> Iterable[Fact]:
    return of_python(
        "raftberry_grpc", "Client", type("Client", (), {"__module__": "raftberry_grpc", **members})
    )


def storage(**defaults: int) -> Iterable[Fact]:
    return of_section(
        "storage", msgspec.defstruct("Storage", [(key, int, one) for key, one in defaults.items()])
    )


CHANGES = {
    "a removed command": (option(), command(name="put"), "`alarm set`"),
    "a removed option": (option(default="1s"), command(), "`alarm set --for`"),
    "a removed short option": (option("-f", "--for"), option(), "`alarm set` lacks `-f`"),
    "another default": (option(default="1s"), option(default="2s"), "`raftberry alarm set --for 1s`"),
    "another default in the help": (option(help="[default: all]"), option(help="[default: none]"), "`alarm set --for`"),
    "a removed choice": (option(type=click.Choice("ab")), option(type=click.Choice("a")), "`alarm set --for b`"),
    "a new required option": (command(), option(required=True), "`alarm set --for`"),
    "a new required argument": (command(), command(click.Argument(["name"])), "`alarm set`"),
    "a renamed field": (message(), message(name="count"), "`Ask.limit`"),
    "another number": (message(), message(number=2), "`Ask.limit`"),
    "another type": (message(), message(type="TYPE_STRING"), "`Ask.limit`"),
    "a removed method": (client(get=lambda self, key: 0), client(), "`Client.get`"),
    "a moved parameter": (client(get=lambda self, key=0: 0), client(get=lambda self, new=0, key=0: 0), "`get(key=…)`"),
    "a parameter's default": (client(get=lambda self, key=0: 0), client(get=lambda self, key=1: 0), "`get(key=0)`"),
    "a removed key": (storage(size_max=1), storage(), "`storage.size_max`"),
    "a key's default": (storage(size_max=1), storage(size_max=2), "`storage.size_max`"),
}  # fmt: skip


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_passes_only_with_a_row_that_names_it(change: str) -> None:
    before, now, naming = CHANGES[change]
    before, now = set(before), set(now)

    assert unnamed(before, now, "| `alarm`, `policy set --for`, `Other.limit` and `key` | nothing |")
    assert unnamed(before, now, f"- {naming}")
    assert not unnamed(before, now, f"| {naming} has changed | do this |")


def test_additions_and_dropped_requirements_need_no_row() -> None:
    before = {*option(required=True), *client(get=lambda self, key: 0), *storage()}
    now = {
        *option("-f", "--for"),
        *client(get=lambda self, key, new=0: 0, put=lambda self, key: 0),
        *storage(new=1),
    }

    assert unnamed(before, now, "") == []
