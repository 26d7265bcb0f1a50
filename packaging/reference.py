"""Prints docs/reference/api.md from proto/, so that the page cannot say anything else. Called by script/generate.

It covers raftberry.v1, which clients call, and not the messages between nodes. The texts are the files' comments.
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
    FileDescriptorSet,
    MethodDescriptorProto,
)
from grpc_tools import protoc

ROOT: Final = Path(__file__).resolve().parents[1]
PROTO: Final = ROOT / "proto"
PACKAGE: Final = ".raftberry.v1."

FIRST_FILES: Final = ("raftberry/v1/reading.proto", "raftberry/v1/key_value.proto")
"""The files that a sensor's program needs. They open the page, and the others follow by name."""

LEAD: Final = """\
# API reference

This page lists the gRPC API. A sensor needs only [ReadingService](#readingservice), and
[KeyValueService](#keyvalueservice) if it uses keys. The other services manage the cluster. Then come
[the rules for writers](#rules-for-writers), [the errors](#errors), and how to call a node
[without .proto files](#by-reflection).

Your programs can rely on all that is not marked *Internal*: later releases keep its names, numbers and meaning.
[Internal calls](#internal-calls) come last on this page, and internal fields last in their message.

[gRPC in other languages](../write/grpc.md) has whole programs, and
[the table of rights](security.md#who-may-do-what) says which rights a call
needs. `script/generate` makes this page from [proto/](../../proto), so don't edit it here."""

APPENDIX: Final = """\
## By reflection

Every node describes its own API, so a tool such as `grpcurl` needs no .proto files.

    grpcurl -plaintext 127.0.0.1:7440 list
    grpcurl -plaintext -d '{"readings":[{"sensor":"kitchen","metric":"temperature","value":[21.5]}]}' \\
      127.0.0.1:7440 raftberry.v1.ReadingService/Write
    grpcurl -plaintext -d '{"sensor":"kitchen"}' 127.0.0.1:7440 raftberry.v1.ReadingService/GetLatest

## Rules for writers

A request holds `Readings` messages in any order, and each message holds readings of one series.

- A reading that has its own time needs no sequence number, because a repeated reading replaces itself. The time is in
  nanoseconds. A request is refused with `INVALID_ARGUMENT` if a time is one of the years 2000 to 2099 in seconds,
  milliseconds or microseconds. Other small numbers, such as a counter from 0, are stored in 1970.
- A reading without a time gets [the cluster's time](cluster.md#the-clusters-time). Such a write counts
  once, through whichever node it is repeated, if it has a `producer_id` and a `sequence` above 0.
- A machine without a battery starts with a clock that is behind. Until that clock is synchronised, date readings by
  the cluster's time if that is later. [`ListEndpoints`](#listendpointsrequest) gives it with `with_time`. On the web
  port, `GET /readyz` gives it in nanoseconds in the header `X-Raftberry-Time`, unless the node is not sure of it.
  `X-Raftberry-Time-Synchronized` says whether it comes from a time server.
- **Take a new producer id at each start**, such as a name with random digits. A write that reuses a number of the last
  run is refused or taken for a repeat. Such a write is stored only if each of its readings has its own time, and is
  newer than the last reading of an existing series.
- `StreamWrite` keeps the order of its writes through a change of leader, and is slowed down to its token's rate. Check
  the status of each response.
- Texts go into `text_value`, in a `Readings` message without numbers. A text such as `"21.5"` stays text. The whole
  write is refused with `INVALID_ARGUMENT` if a text is not UTF-8 or passes [a limit](limits.md), or if one message
  mixes numbers and texts.
- Reads return texts only with `include_text`. `Query` and `GetLatest` give the texts of a name after its numbers.

### Which errors to retry

| code | cause | what to do |
|---|---|---|
| `INVALID_ARGUMENT` | A field is wrong | Do not retry |
| `FAILED_PRECONDITION` | A value has another type than its series, the sequence was used before with other content, \
or the cluster needs an upgrade for this write | Do not retry |
| `OUT_OF_RANGE` | The sequence is too old to tell whether the write was stored | Do not retry |
| `PERMISSION_DENIED` | The token may not write this series | Do not retry |
| `RESOURCE_EXHAUSTED` with "larger than max" | The request is above 4 MiB | Split the request |
| `UNAUTHENTICATED` | The token is missing, wrong, revoked or expired, or this node is catching up and does not know \
a new token yet | Keep the readings, log the error, and retry. If the error lasts, the program needs a new token |
| all others | Among them are `UNAVAILABLE`, `DEADLINE_EXCEEDED` and any other `RESOURCE_EXHAUSTED`. gRPC itself \
gives `CANCELLED`, `INTERNAL` or `UNKNOWN` when a connection closes during a call | Retry after a pause, through any \
node |

## Errors

Every refused call carries a `google.rpc.Status` with `ErrorInfo`. That gives a reason and, for a write, an outcome:

- `NOT_APPLIED`: the write was not applied and never will be. Retry it freely, through any node.
- `OUTCOME_UNKNOWN`: the write may have been applied, or may still be. Retry it with the same producer and sequence.

| code | means |
|---|---|
| `UNAVAILABLE` | no leader or no majority, or this node is quarantined; retry after what `RetryInfo` says |
| `DEADLINE_EXCEEDED` | the deadline passed while the write may still be applied |
| `UNAUTHENTICATED`, `PERMISSION_DENIED` | the token is missing or unknown, or it does not allow the call |
| `NOT_FOUND` | the named key, series, policy, token or member does not exist |
| `RESOURCE_EXHAUSTED` | a queue, quota or disk is full; or more than 32 queries, 400,000 series or 4 MiB |
| `ABORTED` | the client stopped reading the answer for 30 s. Ask again, from the time of the last reading received |
| `INVALID_ARGUMENT` | a field is wrong; `BadRequest` names it |
| `FAILED_PRECONDITION` | a condition does not hold, or a sequence was used before with other content |
| `OUT_OF_RANGE` | a watch wants history that is gone or not there yet, or a sequence is too old to be known |

The reasons: `NO_LEADER`, `QUARANTINED`, `DEADLINE`, `OVERLOADED`, `RATE_LIMITED`, `CLIENT_STALLED`, `INVALID_ARGUMENT`,
`CONDITION_FAILED`, `SEQUENCE_REUSED`, `SEQUENCE_TOO_OLD` (`OUTCOME_UNKNOWN`: the first attempt may have been
applied), `HISTORY_GONE` (`earliest_index` in the metadata), `INDEX_NOT_REACHED` (`last_index`), `NOT_FOUND`,
`UNAUTHENTICATED`, `PERMISSION_DENIED`, `NOT_APPLIED`, `INTERNAL`.

A refusal with `limit` in its metadata has met a fixed limit, such as that on alarms, so a retry does not help.

If one series is the cause of a refused write, the metadata names it by `sensor` and `metric`, with these fields:

| field | meaning |
|---|---|
| `write_scopes` | The token may not write it. These are its globs, as a list in JSON, or `null` if too long |
| `series_type` | The series holds another type: `float` or `integer`. It is `text` for a new series of text |
| `limit` | `series`: the series is new, and the limit on series is reached |

NaN and infinities are values like any other: accepted and kept. Aggregates skip NaN.
"""

INTERNAL: Final = "Internal."
"""The word with which the comment of a service, a method or a field begins if it is not meant for users' programs."""

INTERNAL_LEAD: Final = """\
## Internal calls

These calls and their messages serve only Raftberry's own commands, pages, forwarder and SDK. What they do may change
with any release, so don't use them in your programs.
"""

Comments = dict[tuple[int, ...], str]

_SCALARS: Final = {
    number: name.removeprefix("TYPE_").lower() for name, number in FieldDescriptorProto.Type.items()
}
_SERVICE = 6
_MESSAGE = 4
_ENUM = 5
"""Field numbers of FileDescriptorProto, of which the paths of comments are made."""


def main() -> None:
    sys.stdout.write(render())


def render() -> str:
    """Return the page."""
    files = read_files()
    public = public_types(files)
    lines = [LEAD]
    for file in files:
        if part := list(describe(file, public, is_internal=False)):
            lines += [f"\n## {file.name}\n", *part]
    lines += [APPENDIX, INTERNAL_LEAD]
    for file in files:
        lines += describe(file, public, is_internal=True)
    return "\n".join(lines)


def read_files() -> list[FileDescriptorProto]:
    """Return protoc's descriptors of the files, with their comments, in the order of the page."""
    names = sorted(path.relative_to(PROTO).as_posix() for path in (PROTO / "raftberry/v1").glob("*.proto"))
    well_known = Path(protoc.__file__).parent / "_proto"
    with tempfile.TemporaryDirectory() as folder:
        out = Path(folder) / "descriptors"
        includes = [f"-I{path}" for path in (PROTO, well_known)]
        status = protoc.main(
            ["protoc", *includes, "--include_source_info", f"--descriptor_set_out={out}", *names]
        )
        assert status == 0, "protoc refuses the files of proto/"
        files = {file.name: file for file in FileDescriptorSet.FromString(out.read_bytes()).file}
    first = [files.pop(name) for name in FIRST_FILES]
    return [*first, *(files[name] for name in sorted(files))]


def comments_of(file: FileDescriptorProto) -> Comments:
    """Return the comments by their paths. An internal service passes its mark on to its methods."""
    comments = {
        tuple(location.path): location.leading_comments.strip() or location.trailing_comments.strip()
        for location in file.source_code_info.location
    }
    for at, service in enumerate(file.service):
        if comments[_SERVICE, at].startswith(INTERNAL):
            for number in range(len(service.method)):
                comments[_SERVICE, at, 2, number] = f"{INTERNAL} {comments[_SERVICE, at, 2, number]}"
    return comments


def public_types(files: list[FileDescriptorProto]) -> set[str]:
    """Return the names of the top-level types that a method without the mark can take or answer."""
    messages = {message.name: message for file in files for message in file.message_type}
    public: set[str] = set()

    def add(type_name: str) -> None:
        name = type_name.removeprefix(PACKAGE).partition(".")[0]
        if name not in public:
            public.add(name)
            if name in messages:
                add_fields(messages[name])

    def add_fields(message: DescriptorProto) -> None:
        for field in message.field:
            add(field.type_name)
        for nested in message.nested_type:
            add_fields(nested)

    for file in files:
        comments = comments_of(file)
        for at, service in enumerate(file.service):
            for number, method in enumerate(service.method):
                if not comments[_SERVICE, at, 2, number].startswith(INTERNAL):
                    add(method.input_type)
                    add(method.output_type)
    return public


def describe(file: FileDescriptorProto, public: set[str], *, is_internal: bool) -> Iterator[str]:
    """Describe the public or the internal services, messages and enumerations of one file, in that order."""
    comments = comments_of(file)
    for at, service in enumerate(file.service):
        methods = [
            method_item(method, comments[_SERVICE, at, 2, number])
            for number, method in enumerate(service.method)
            if comments[_SERVICE, at, 2, number].startswith(INTERNAL) == is_internal
        ]
        if comments[_SERVICE, at].startswith(INTERNAL) == is_internal:
            yield from (f"### {service.name}\n", *paragraph(comments[_SERVICE, at]), *methods, "")
        elif methods:
            yield from (f"### Internal calls of {service.name}\n", *methods, "")
    for at, message in enumerate(file.message_type):
        if (message.name not in public) == is_internal:
            yield from describe_message(message, (_MESSAGE, at), comments)
    for at, enum in enumerate(file.enum_type):
        if (enum.name not in public) == is_internal:
            yield from describe_enum(enum, (_ENUM, at), comments)


def method_item(method: MethodDescriptorProto, comment: str) -> str:
    takes = f"{'a stream of ' if method.client_streaming else ''}{linked(method.input_type)}"
    answers = f"{'a stream of ' if method.server_streaming else ''}{linked(method.output_type)}"
    return list_item(f"`{method.name}` takes {takes}, answers {answers}", comment)


def describe_message(
    message: DescriptorProto, path: tuple[int, ...], comments: Comments, scope: str = ""
) -> Iterator[str]:
    """Describe a message and its nested types. `scope` names the enclosing messages, as in `Outer.`."""
    name = scope + message.name
    yield f"### {name}\n"
    yield from paragraph(comments.get(path, ""))
    if not message.field:
        yield "No fields.\n"
        return
    entries = {f"{nested.name}": nested for nested in message.nested_type if nested.options.map_entry}
    fields = [(field, comments.get((*path, 2, at), "")) for at, field in enumerate(message.field)]
    for field, comment in sorted(fields, key=lambda pair: pair[1].startswith(INTERNAL)):
        yield list_item(f"`{field.name}` = {field.number}, {type_of(field, entries)}", comment)
    yield ""
    for at, nested in enumerate(message.nested_type):
        if not nested.options.map_entry:
            yield from describe_message(nested, (*path, 3, at), comments, f"{name}.")
    for at, enum in enumerate(message.enum_type):
        yield from describe_enum(enum, (*path, 4, at), comments, f"{name}.")


def type_of(field: FieldDescriptorProto, entries: dict[str, DescriptorProto]) -> str:
    entry = entries.get(field.type_name.rpartition(".")[2])
    if entry is not None:
        key, value = (type_of(one, {}) for one in entry.field)
        return f"map of {key} to {value}"
    named = linked(field.type_name) if field.type_name else f"`{_SCALARS[field.type]}`"
    if field.label == FieldDescriptorProto.LABEL_REPEATED:
        return f"repeated {named}"
    return f"optional {named}" if field.proto3_optional else named


def describe_enum(
    enum: EnumDescriptorProto, path: tuple[int, ...], comments: Comments, scope: str = ""
) -> Iterator[str]:
    yield f"### {scope}{enum.name}\n"
    yield from paragraph(comments.get(path, ""))
    for at, value in enumerate(enum.value):
        yield list_item(f"`{value.name}` = {value.number}", comments.get((*path, 2, at), ""))
    yield ""


def linked(type_name: str) -> str:
    """Return a link to a type's heading, or only its name if the type is not ours."""
    if not type_name.startswith(PACKAGE):
        return f"`{type_name.removeprefix('.')}`"
    name = type_name.removeprefix(PACKAGE)
    return f"[{name}](#{name.replace('.', '').lower()})"


def list_item(declaration: str, comment: str) -> str:
    return f"- {declaration}: {one_line(comment)}" if comment else f"- {declaration}"


def paragraph(comment: str) -> Iterator[str]:
    if comment:
        yield f"{one_line(comment)}\n"


def one_line(comment: str) -> str:
    """Return the text as one line of Markdown."""
    return " ".join(comment.split()).replace("*", "\\*").replace("<", "\\<")


if __name__ == "__main__":
    main()
