"""The surface on which users' programs rely: commands, the API, the SDK and the configuration, with their defaults.

`python -m tests.docs.surface` records it in data/surfaces, under this tree's version. A release's tree can run this
file as a script too, so it imports nothing from the tests.
"""

from __future__ import annotations

import importlib
import inspect
import json
import lzma
import pkgutil
import re
from collections.abc import Iterator
from itertools import chain, count
from pathlib import Path
from typing import Final, NamedTuple

import click
import msgspec
from google.protobuf.descriptor import Descriptor, EnumDescriptor, FileDescriptor
from google.protobuf.descriptor_pb2 import DescriptorProto, EnumDescriptorProto, FieldDescriptorProto

import api.v1
import raftberry.v1
import raftberry_client
import raftberry_grpc
from appliance import __version__
from appliance.cli.main import cli
from appliance.config.load import SECTIONS

FOLDER: Final = Path(__file__).resolve().parents[1] / "data" / "surfaces"

EXISTS: Final = "exists"
REQUIRED: Final = "required"

_ATTRIBUTE: Final = re.compile(r"self\.([a-z]\w*)(?:: [^=\n]+)? = ")
_PROTOCOL_METHODS: Final = ("__iter__", "__next__", "__enter__", "__aiter__", "__anext__", "__aenter__")
_STATED_DEFAULT: Final = re.compile(r"\[default: ([^\]]+)\]")


class Fact(NamedTuple):
    """One thing that holds for a name: for an option of a command, a field of a message, and so on."""

    owner: str
    name: str
    detail: str = EXISTS


def surface() -> set[Fact]:
    files = (
        importlib.import_module(module.name).DESCRIPTOR
        for package in (raftberry.v1, api.v1)
        for module in pkgutil.iter_modules(package.__path__, f"{package.__name__}.")
        if module.name.endswith("_pb2")
    )
    return {
        *of_command(cli, "raftberry"),
        *chain.from_iterable(map(of_proto_file, files)),
        *chain.from_iterable(
            of_python(module.__name__, name, getattr(module, name))
            for module in (raftberry_client, raftberry_grpc)
            for name in module.__all__
        ),
        *chain.from_iterable(of_section(name, kind) for name, kind in SECTIONS.items()),
    }


def of_command(command: click.Command, path: str) -> Iterator[Fact]:
    """Yield the arguments, options and subcommands of a command. An option that the help hides still works."""
    context = click.Context(command)
    places = count(1)
    for parameter in command.params:
        is_argument = isinstance(parameter, click.Argument)
        names = [f"argument {next(places)}"] if is_argument else sorted(parameter.opts, key=len)
        yield from (Fact(path, name) for name in (*names, *parameter.secondary_opts))
        yield from (Fact(path, names[-1], detail) for detail in _details_of(parameter))
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            yield Fact(path, name)
            yield from of_command(command.get_command(context, name), f"{path} {name}")


def _details_of(parameter: click.Parameter) -> Iterator[str]:
    info = parameter.to_info_dict()
    yield REQUIRED if parameter.required else f"default {info['default']!r}"
    yield "is a flag" if info.get("is_flag") else "takes a value"
    yield from (f"takes {choice}" for choice in info["type"].get("choices", ()))
    if parameter.multiple or parameter.nargs == -1:
        yield "takes several"
    if parameter.envvar:
        yield f"reads {parameter.envvar}"
    # Many options have no value until their command runs. Then only the help knows the default.
    if info["default"] is None and (stated := _STATED_DEFAULT.search(info.get("help") or "")):
        yield f"default {' '.join(stated[1].split())}"


def of_proto_file(file: FileDescriptor) -> Iterator[Fact]:
    for service in file.services_by_name.values():
        yield Fact(file.package, service.name)
        for method in service.methods:
            request = "stream " * method.client_streaming + method.input_type.full_name
            response = "stream " * method.server_streaming + method.output_type.full_name
            yield Fact(service.full_name, method.name)
            yield Fact(service.full_name, method.name, f"takes {request}, gives {response}")
            yield Fact(service.full_name, method.name, f"idempotency {method.GetOptions().idempotency_level}")
    for kind in (*file.message_types_by_name.values(), *file.enum_types_by_name.values()):
        yield from _of_proto_type(kind)
    # Generated code takes the names of its modules and packages from these.
    options = " ".join(str(file.GetOptions()).split())
    for name in (*file.services_by_name, *file.message_types_by_name, *file.enum_types_by_name):
        yield Fact(file.package, name, f"in {file.name} with [{options}]")


def _reservations_of(kind: Descriptor | EnumDescriptor) -> Iterator[Fact]:
    source = EnumDescriptorProto() if isinstance(kind, EnumDescriptor) else DescriptorProto()
    kind.CopyToProto(source)
    for one in (*source.reserved_name, *(f"{span.start} to {span.end}" for span in source.reserved_range)):
        yield Fact(kind.full_name.rpartition(".")[0], kind.name, f"reserves {one}")


def _of_proto_type(kind: Descriptor | EnumDescriptor) -> Iterator[Fact]:
    yield Fact(kind.full_name.rpartition(".")[0], kind.name)
    yield from _reservations_of(kind)
    if isinstance(kind, EnumDescriptor):
        for value in kind.values:
            yield Fact(kind.full_name, value.name)
            yield Fact(kind.full_name, value.name, f"number {value.number}")
        return
    for field in kind.fields:
        named = field.message_type or field.enum_type
        of = (
            named.full_name
            if named
            else FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
        )
        label = "repeated " if field.is_repeated else "optional " if field.has_presence else ""
        yield Fact(kind.full_name, field.name)
        yield Fact(kind.full_name, field.name, f"number {field.number}, {label}{of}")
        oneof = field.containing_oneof.name if field.containing_oneof else "none"
        yield Fact(kind.full_name, field.name, f"{field.json_name} in JSON, oneof {oneof}")
    for nested in (*kind.nested_types, *kind.enum_types):
        yield from _of_proto_type(nested)


def of_python(owner: str, name: str, thing: object) -> Iterator[Fact]:
    """Yield a name with its parameters. A class also has its bases, and the members that the SDK has given it."""
    yield Fact(owner, name)
    path = f"{owner}.{name}"
    if inspect.isfunction(thing):
        yield from _of_parameters(path, thing)
    if not inspect.isclass(thing):
        return
    own = [base for base in thing.__mro__ if base.__module__.startswith("raftberry")]
    yield from (
        Fact(owner, name, f"is a {base.__name__}") for base in thing.__mro__[1:-1] if base.__name__[0] != "_"
    )
    yield from (
        Fact(path, field, f"position {place}") for place, field in enumerate(getattr(thing, "_fields", ()), 1)
    )
    members = {member: value for base in reversed(own) for member, value in vars(base).items()}
    for member, value in members.items():
        function = getattr(value, "__func__", value)
        if member == "__init__":
            yield from _of_parameters(f"{path}()", function)
            # The attributes of an instance show only in the source.
            yield from (Fact(path, one) for one in _ATTRIBUTE.findall(inspect.getsource(function)))
        elif member in _PROTOCOL_METHODS:
            yield Fact(path, member)
        elif not member.startswith("_"):
            yield from of_python(path, member, function)


def _of_parameters(owner: str, function: object) -> Iterator[Fact]:
    parameters = [
        one for one in inspect.signature(function).parameters.values() if one.name not in ("self", "cls")
    ]
    for place, one in enumerate(parameters, 1):
        yield Fact(owner, one.name)
        if one.kind in (one.VAR_POSITIONAL, one.VAR_KEYWORD):
            yield Fact(owner, one.name, one.kind.description)
            continue
        if one.kind is not one.KEYWORD_ONLY:
            yield Fact(owner, one.name, f"position {place}")
        if one.kind is not one.POSITIONAL_ONLY:
            yield Fact(owner, one.name, "by keyword")
        default = one.default.__name__ if inspect.isfunction(one.default) else repr(one.default)
        yield Fact(owner, one.name, REQUIRED if one.default is one.empty else f"default {default}")


def of_section(section: str, kind: type[msgspec.Struct]) -> Iterator[Fact]:
    for field in msgspec.structs.fields(kind):
        yield Fact(section, field.encode_name)
        yield Fact(section, field.encode_name, f"default {getattr(kind(), field.name)!r}")


def recorded(path: Path) -> set[Fact]:
    return {Fact(*fact) for fact in json.loads(lzma.decompress(path.read_bytes()))}


def main() -> None:
    """Record this version. It fails if that was done, because a version stays the same until the next release."""
    with lzma.open(FOLDER / f"{__version__}.json.xz", "xt") as file:
        json.dump(sorted(surface()), file)


if __name__ == "__main__":
    main()
