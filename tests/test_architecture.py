"""Checks the code's syntax trees against the map in ARCHITECTURE.md: floors, folders and allowed libraries."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
from msgspec import Struct

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parent.parent
HOUSE = ROOT / "appliance"

FLOOR = {
    "__init__": 0, "model": 0, "limits": 0, "errors": 0, "features": 0, "problems": 0,
    "forwarding": 0, "names": 0, "times": 0, "util": 0,
    "storage": 1,
    "tsdb": 2,
    "state": 3,
    "consensus": 4, "devices": 4,
    "replication": 5, "rpc": 5, "host": 5,
    "alarms": 6,
    "node": 7,
    "influxql": 8, "ingest": 8, "peers": 8, "security": 8,
    "api": 9, "mqtt": 9, "tools": 9,
    "forward": 10, "web": 10,
    "daemon": 11, "cli": 11, "config": 11, "container": 11, "__main__": 11,
}  # fmt: skip

TOP_FLOOR = 11
"""The floor whose parts may import each other: __main__ calls cli, cli calls config and daemon."""

INNER_ORDER = {
    "tsdb": [
        "encoding", "", "series", "index", "format", "query/pieces", "query/sources", "query/reader", "query/iterator",
        "query/windows", "query/corrected", "query/summaries", "query/series_reader",
        "query/gaps", "query", "query/rolled/parts", "query/history", "query/stored_increases", "query/totals",
        "query/silences", "query/window_means", "query/rolled", "query/one_series", "query/scan", "query/engine",
        "compaction",
    ],
    "ingest": ["", "http", "influx", "spool", "wired"],
    "mqtt": [
        "broker/commits", "messages", "discovery", "", "source", "broker", "broker/codec", "broker/sessions",
        "broker/server", "alarms",
    ],
    "influxql": [
        "engine", "", "incomplete/dropped", "incomplete/losses", "execution", "incomplete", "tables",
        "corrected", "select", "handler",
    ],
    "replication": [
        "serving/interfaces", "", "clocks", "space", "writes", "snapshots", "membership/hints", "membership/contacts",
        "parts", "own_proposals", "clocks/entry_clock", "clocks/exchange",
        "upkeep/watch_history", "upkeep/retained_log",
        "membership/states", "membership/catch_up_progress", "membership/catch_up",
        "upkeep", "integrity", "retention", "membership", "serving", "assembly", "core",
    ],
    "alarms": ["", "notify"],
    "node": [
        "", "membership", "access", "reads", "status", "recovery", "salvage",
        "runtime", "links", "standby", "interfaces", "http_barrier", "span_deletes", "recovery/last_backup",
    ],
}  # fmt: skip
"""The folders of a package, lowest first. "" stands for the modules that lie in the package itself."""

FOLDER_MODULES_MAX = 30

EVERYWHERE = {"google.protobuf", "msgspec", "raftberry", "api"}

OUTSIDE = {
    "util": {"segno"},
    "storage": {"lmdb"},
    "tsdb": {"numpy", "pcodec"},
    "state": {"numpy"},
    "consensus": {"pysyncobj"},
    # cryptography checks the Argon2 hashes of Mosquitto's password files.
    "node": {"cryptography"},
    "rpc": {"grpc"},
    "api": {
        "grpc",
        "grpc_health",
        "grpc_reflection",
        "grpc_status",
        "google.rpc",
        "numpy",
        "raftberry_grpc.channels",
        "raftberry_grpc.lock_values",
        "raftberry_grpc.time_units",
    },
    "peers": {"grpc", "raftberry_grpc.channels"},
    "mqtt": {"numpy", "paho"},
    "security": {"cryptography"},
    # numpy holds the series names: the garbage collector skips its arrays, so 100,000 names cause no long pass.
    "web": {"h11", "starlette", "uvicorn", "prometheus_client", "numpy"},
    "ingest": {"starlette", "numpy"},
    "tools": {"grpc", "grpc_reflection", "numpy", "openpyxl", "raftberry_grpc"},
    "forward": {"grpc", "raftberry_grpc"},
    "influxql": {"numpy", "re2", "starlette"},
    "host": {"systemd", "psutil", "starlette", "urllib3", "zeroconf"},
    # It only preloads cryptography and numpy.
    "daemon": {"raftberry_grpc", "cryptography", "numpy"},
    "container": {"raftberry_grpc"},
    "errors": {"raftberry_grpc.errors"},
    "cli": {"raftberry_grpc", "click", "rich", "uvloop", "numpy"},
    "__main__": {"click"},
}

HANDED_IN = {
    "asyncio", "concurrent", "multiprocessing", "select", "selectors", "signal", "socket", "subprocess",
    "threading", "time", "queue",
}  # fmt: skip
"""The modules that simulated code may not use: threads, sockets, sleep, clocks. From `random` it may use the type."""

WORKING_COMMANDS = {
    "serve": "is the node",
    "join": "writes to the data directory of a stopped node",
    "recover": "rewrites a data directory",
    "backup": "checks each record, and reads data directories",
    "check-data": "reads a data directory",
    "check-host-backup": "checks each record",
    "restore": "makes a data directory",
    "doctor": "examines the files of LMDB",
    "bundle-for-node": "is a part of doctor",
    "import": "converts readings as columns",
    "export": "formats readings as columns",
    "mqtt preview": "parses messages as a node does",
}
"""The commands that do more than call a node, and so may import what NODE_MODULES lists."""

NODE_MODULES = ("numpy", "lmdb", "appliance.state")

FIND_HEAVY_COMMAND = """
import sys, click
from appliance.cli.main import HIDDEN_COMMANDS, cli

def load(group, path, names):
    for name in names:
        words = [*path, name]
        if " ".join(words) not in {working!r}:
            command = group.get_command(None, name)
            if heavy := [module for module in {modules!r} if module in sys.modules]:
                sys.exit(f"{{words}} imports {{heavy}}")
            print(*words)
            if isinstance(command, click.Group):
                load(command, words, command.list_commands(None))

load(cli, [], [*cli.list_commands(None), *HIDDEN_COMMANDS])
"""


class Import(Struct, frozen=True):
    """One imported module, dotted and absolute, with the line that names it."""

    module: str
    line: int


@cache
def part_of(path: Path) -> str:
    """Return the part that a file belongs to: its package, or its own name if it is at the top level."""
    relative = path.relative_to(HOUSE)
    return relative.parts[0] if len(relative.parts) > 1 else relative.stem


@cache
def sources() -> list[Path]:
    return sorted(HOUSE.rglob("*.py"))


def nodes_of(path: Path, *words: str) -> Iterator[ast.AST]:
    """Yield all nodes of a file that has one of the words. A walk through all files would take seconds."""
    text = path.read_text(encoding="utf-8")
    if any(word in text for word in words):
        yield from ast.walk(ast.parse(text))


def statements_in(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the nested statements, and skip the expressions, which are most of a tree."""
    for block in ("body", "orelse", "handlers", "finalbody", "cases"):
        for statement in getattr(node, block, ()):
            yield statement
            yield from statements_in(statement)


def imports_in(node: ast.AST) -> list[ast.Import | ast.ImportFrom]:
    return [one for one in statements_in(node) if isinstance(one, ast.Import | ast.ImportFrom)]


class Outline:
    """What the tests need of a file's tree. Whole trees in a cache would keep the garbage collector busy."""

    def __init__(self, path: Path) -> None:
        tree = ast.parse(path.read_bytes(), filename=str(path))
        functions = (
            one for one in statements_in(tree) if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef)
        )
        self.imports = imports_in(tree)
        self.imports_in_functions = [one for function in functions for one in imports_in(function)]
        self.lacks_docstring = bool(tree.body) and not ast.get_docstring(tree)


outline_of = cache(Outline)


def name_of(path: Path) -> str:
    """Return the dotted module name of a source file."""
    parts = path.relative_to(ROOT).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


@cache
def is_ours(module: str) -> bool:
    return (ROOT / Path(*module.split("."))).with_suffix(".py").is_file() or (
        ROOT / Path(*module.split(".")) / "__init__.py"
    ).is_file()


@cache
def imports_of(path: Path) -> list[Import]:
    return list(_imports_of(path))


def _imports_of(path: Path) -> Iterator[Import]:
    """List every import of a file. `from package import module` counts as the module."""
    package = name_of(path) if path.stem == "__init__" else name_of(path).rpartition(".")[0]
    for node in outline_of(path).imports:
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield Import(alias.name, node.lineno)
        elif isinstance(node, ast.ImportFrom):
            base = node.module or ""
            if node.level:
                above = package.split(".")[: len(package.split(".")) - node.level + 1]
                base = ".".join([*above, base] if base else above)
            for alias in node.names:
                deeper = f"{base}.{alias.name}"
                yield Import(deeper if is_ours(deeper) or base == "google" else base, node.lineno)


def is_allowed_outside(module: str, allowed: set[str]) -> bool:
    return any(module == name or module.startswith(name + ".") for name in allowed)


def test_every_package_and_top_level_module_has_a_floor() -> None:
    assert {part_of(path) for path in sources()} <= FLOOR.keys()


def test_the_map_shows_every_part_on_its_floor_and_links_its_design() -> None:
    page = (ROOT / "ARCHITECTURE.md").read_text("utf-8")
    shown = {
        part: int(floor)
        for floor, parts in re.findall(r"^\| (\d+) \| (.+?) \|", page, re.MULTILINE)
        for part in re.findall(r"`(\w+)(?:/|\.py)`", parts)
    }
    assert shown == {part: floor for part, floor in FLOOR.items() if not part.startswith("__")}
    packages = [path.parent.name for path in HOUSE.glob("*/__init__.py") if FLOOR[part_of(path)] > 0]
    assert [name for name in packages if f"](appliance/{name}/DESIGN.md)" not in page] == []


def test_a_module_imports_only_lower_floors_or_its_own_package() -> None:
    wrong = []
    for path in sources():
        part = part_of(path)
        for found in imports_of(path):
            if not found.module.startswith("appliance."):
                continue
            other = found.module.split(".")[1]
            same_room = other == part or FLOOR[part] == TOP_FLOOR
            if not same_room and FLOOR[other] >= FLOOR[part] and FLOOR[part] + FLOOR[other] > 0:
                wrong.append(f"{path.relative_to(ROOT)}:{found.line} imports {found.module}")
    assert wrong == []


@pytest.mark.parametrize("package", INNER_ORDER)
def test_a_folder_imports_only_the_folders_below_it_in_its_package(package: str) -> None:
    def rank(module: str) -> int:
        """Return the place of the module, or else of its folder."""
        path = "/".join(module.split(".")[2:])
        is_listed = path in INNER_ORDER[package] or (HOUSE / package / path).is_dir()
        return INNER_ORDER[package].index(path if is_listed else path.rpartition("/")[0])

    wrong = [
        f"{path.relative_to(ROOT)}:{found.line} imports {found.module}"
        for path in sources()
        if part_of(path) == package
        for found in imports_of(path)
        if found.module.startswith(f"appliance.{package}.") and rank(found.module) > rank(name_of(path))
    ]
    assert wrong == []


def test_the_tools_know_nothing_of_the_command_line() -> None:
    wrong = [
        f"{path.relative_to(ROOT)}:{found.line} imports {found.module}"
        for path in sources()
        if part_of(path) == "tools"
        for found in imports_of(path)
        if is_allowed_outside(found.module, {"click", "rich", "appliance.cli"})
    ]
    assert wrong == []


def test_a_command_that_only_calls_a_node_imports_neither_numpy_lmdb_nor_the_state_machine() -> None:
    """They would double its time, to about two seconds on a Raspberry Pi 4."""
    program = FIND_HEAVY_COMMAND.format(working=list(WORKING_COMMANDS), modules=NODE_MODULES)
    ended = subprocess.run(
        [sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert (ended.returncode, ended.stderr) == (0, "")
    assert {"write", "status", "kv get", "mqtt user add"} <= set(ended.stdout.splitlines())


def test_no_folder_has_more_modules_than_one_can_look_over() -> None:
    counts = Counter(str(path.parent.relative_to(ROOT)) for path in sources() if path.stem != "__init__")
    assert {folder: count for folder, count in counts.items() if count > FOLDER_MODULES_MAX} == {}


def test_each_library_is_used_only_by_its_allowed_packages() -> None:
    wrong = []
    for path in sources():
        allowed = EVERYWHERE | OUTSIDE.get(part_of(path), set())
        for found in imports_of(path):
            top = found.module.split(".")[0]
            if (
                top in sys.stdlib_module_names
                or top == "appliance"
                or is_allowed_outside(found.module, allowed)
            ):
                continue
            wrong.append(f"{path.relative_to(ROOT)}:{found.line} imports {found.module}")
    assert wrong == []


def test_grpc_stubs_are_used_only_at_the_edges() -> None:
    wrong = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for path in sources()
        if part_of(path) not in {"api", "peers"} and not path.is_relative_to(HOUSE / "tools" / "calls")
        for node in outline_of(path).imports
        for alias in node.names
        if alias.name.endswith("_pb2_grpc")
    ]
    assert wrong == []


def test_channels_and_keepalive_options_are_made_in_one_place() -> None:
    """If each caller had to set these options, one would forget them. They are in raftberry_grpc.channels."""
    wrong = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for path in sources()
        for node in nodes_of(path, "secure_channel", "keepalive_")
        if (isinstance(node, ast.Attribute) and node.attr in {"insecure_channel", "secure_channel"})
        or (isinstance(node, ast.Constant) and str(node.value).startswith("grpc.keepalive_"))
    ]
    assert wrong == []


def is_simulated(path: Path) -> bool:
    if path == HOUSE / "times" / "clock.py" or path.is_relative_to(HOUSE / "alarms" / "notify"):
        return False
    return FLOOR[part_of(path)] <= 4 or part_of(path) in {"replication", "alarms"}


def test_simulated_code_gets_clock_random_and_io_from_outside() -> None:
    wrong = []
    for path in filter(is_simulated, sources()):
        for found in imports_of(path):
            if found.module.split(".")[0] in HANDED_IN:
                wrong.append(f"{path.relative_to(ROOT)}:{found.line} imports {found.module}")
        for node in nodes_of(path, "random"):
            if (
                isinstance(node, ast.Call)
                and isinstance(node.func, ast.Attribute)
                and isinstance(node.func.value, ast.Name)
                and node.func.value.id == "random"
            ):
                wrong.append(f"{path.relative_to(ROOT)}:{node.lineno} calls random.{node.func.attr}")
    assert wrong == []


def test_no_function_contains_an_import() -> None:
    wrong = [
        f"{path.relative_to(ROOT)}:{inner.lineno}"
        for path in sources()
        for inner in outline_of(path).imports_in_functions
    ]
    assert wrong == []


def test_no_module_uses_the_cached_property_that_can_block_the_loop() -> None:
    users = [
        name_of(path)
        for path in sources()
        for node in outline_of(path).imports
        if isinstance(node, ast.ImportFrom) and node.module == "functools"
        if any(alias.name == "cached_property" for alias in node.names)
    ]
    assert users == ["appliance.util.cached_property"]


def test_no_module_has_a_star_import() -> None:
    wrong = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for path in sources()
        for node in outline_of(path).imports
        if isinstance(node, ast.ImportFrom) and any(alias.name == "*" for alias in node.names)
    ]
    assert wrong == []


def test_imports_form_no_cycle() -> None:
    graph = {
        name_of(path): sorted({found.module for found in imports_of(path) if is_ours(found.module)})
        for path in sources()
    }
    done: set[str] = set()

    def visit(module: str, trail: tuple[str, ...]) -> None:
        assert module not in trail, " -> ".join([*trail[trail.index(module) :], module])
        if module not in done:
            for target in graph.get(module, []):
                visit(target, (*trail, module))
            done.add(module)

    for module in graph:
        visit(module, ())


def test_every_module_says_what_it_is_for() -> None:
    silent = [path for path in sources() if outline_of(path).lacks_docstring]
    assert silent == []


def test_no_unfinished_work_is_left_in_the_code() -> None:
    marks = re.compile(b"TO" + b"DO|FIX" + b"ME|XX" + b"X")
    wrong = [
        path.relative_to(ROOT)
        for folder in ("appliance", "tests", "benchmarks", "proto", "script", "packaging")
        for path in sorted((ROOT / folder).rglob("*"))
        if path.suffix in {".py", ".proto", ".sh", ""} and path.is_file() and marks.search(path.read_bytes())
    ]
    assert wrong == []
