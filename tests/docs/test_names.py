"""Configuration keys that pages name exist, alarms and findings are explained, the API reference is current."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from appliance.api import failures
from appliance.config.load import SECTIONS
from tests.docs.pages import PAGES, ROOT, anchors_of, code_of

KEYS = {
    f"{name}.{field.encode_name}" for name, kind in SECTIONS.items() for field in msgspec.structs.fields(kind)
}
KEY = re.compile(rf"(?<![\w./-])({'|'.join(SECTIONS)})\.([a-z_]+)(?![\w(./])")
VARIABLE = re.compile(r"\bRAFTBERRY_([A-Z]+)__([A-Z_]+)\b")
FAILPOINT = "_commit"
"""The pattern of fail points such as `journal.before_commit`, which look like configuration keys."""

FILES = {"py", "md", "proto", "toml", "service", "json", "js", "html", "tar", "backup", "txt", "new", "local"}


def keys_of(page: str) -> set[str]:
    found = set()
    for code in code_of(page):
        if code.kind not in ("python", "javascript"):
            found |= {f"{section}.{key}" for section, key in KEY.findall(code.text) if key not in FILES}
            found |= {f"{section}.{key}".lower() for section, key in VARIABLE.findall(code.text)}
    return {key for key in found if key != "section.key" and not key.endswith(FAILPOINT)}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_configuration_key_that_a_page_names_exists(page: Path) -> None:
    # cluster.secret is the name of a file.
    assert keys_of(page.read_text("utf-8")) - KEYS - {"cluster.secret"} == set()


def test_keys_are_found_in_text_and_environment() -> None:
    page = "`storage.nosuch = 1`, `log.py`\n\n    RAFTBERRY_NODE__NOSUCH=1 x\n"
    assert keys_of(page) == {"storage.nosuch", "node.nosuch"}


PROBLEMS = [
    ("appliance/node/status/report.py", "own_problems"),
    ("appliance/node/status/origin_problems.py", "problems"),
    ("appliance/replication/serving/keeper.py", "problem"),
    ("appliance/daemon/disk_watch.py", "memory_problems"),
    ("appliance/replication/space/texts.py", "refusal_text"),
    ("appliance/replication/retention/eviction.py", "_on_chosen"),
    ("appliance/replication/space/texts.py", "quota_problem"),
    ("appliance/replication/space/texts.py", "low_disk_problem"),
    ("appliance/replication/upkeep/housekeeping.py", "space_problem"),
    ("appliance/replication/upkeep/write_budget.py", "problem"),
    ("appliance/replication/clocks/problems.py", "clock_problems"),
    ("appliance/replication/clocks/problems.py", "_fault"),
    ("appliance/replication/retention/roll_up_refusals.py", "problem"),
    ("appliance/replication/integrity/verification.py", "_describe"),
    ("appliance/daemon/port_security.py", "_problems"),
    ("appliance/daemon/serve.py", "_join_cluster"),
    ("appliance/mqtt/source/subscriber.py", "describe"),
    ("appliance/mqtt/problems.py", "describe"),
    ("appliance/mqtt/source/reader.py", "describe_settings"),
    ("appliance/mqtt/broker/server/troubles.py", "note_own_source"),
]


@pytest.mark.parametrize(("path", "function"), PROBLEMS)
def test_every_problem_is_explained(path: str, function: str) -> None:
    page = (ROOT / "docs/reference/problems.md").read_text("utf-8")
    texts = list(texts_of(ROOT / path, function))
    assert texts
    assert [text for text in texts if not any(part in page for part in text)] == []


def texts_of(path: Path, function: str) -> list[list[str]]:
    """Return the literal parts of each string in a function, without the placeholders and the log."""
    body = next(
        node
        for node in ast.walk(ast.parse(path.read_text("utf-8")))
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name == function
    )
    body.body = body.body[1:] if ast.get_docstring(body) else body.body
    skipped = {
        id(value) for node in ast.walk(body) if isinstance(node, ast.JoinedStr) for value in node.values
    }
    skipped |= {
        id(node.args[0])
        for node in ast.walk(body)
        if isinstance(node, ast.Call) and ast.unparse(node.func).startswith("log.")
    }
    texts = []
    for node in ast.walk(body):
        if isinstance(node, ast.JoinedStr):
            texts.append([str(part.value) for part in node.values if isinstance(part, ast.Constant)])
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in skipped:
            texts.append([node.value])
    sentences = [
        [part.strip(" :;,()")[:40] for part in text if len(part.strip()) >= 12 and " " in part]
        for text in texts
    ]
    return [parts for parts in sentences if parts]


def test_every_finding_of_doctor_says_what_to_do() -> None:
    """The manual has no table of findings, so each must explain itself."""
    silent, count = [], 0
    for path in (
        "appliance/cli/machine/doctor.py",
        "appliance/host/checkup.py",
    ):
        for node in ast.walk(ast.parse((ROOT / path).read_text("utf-8"))):
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "Finding":
                count += 1
                is_well = ast.unparse(node.args[0]) == "Harm.NONE"
                if not is_well and (len(node.args) < 4 or ast.unparse(node.args[3]) == "''"):
                    silent.append(f"{path}:{node.lineno}")
    assert count > 10
    assert silent == []


@pytest.mark.parametrize(
    ("script", "page"),
    [
        ("reference", "api"),
        ("commands_page", "commands"),
        ("configuration_page", "configuration"),
        ("limits_page", "limits"),
        ("problems_page", "problems"),
    ],
)
@pytest.mark.slow
def test_a_page_that_is_made_from_the_program_is_current(script: str, page: str) -> None:
    made = subprocess.run(
        [sys.executable, f"packaging/{script}.py"], cwd=ROOT, capture_output=True, text=True, check=True
    ).stdout
    current = (ROOT / f"docs/reference/{page}.md").read_text("utf-8")
    assert made == current, f"docs/reference/{page}.md is older than the program: run script/generate"


def test_every_reason_of_an_error_is_named() -> None:
    page = (ROOT / "docs/reference/api.md").read_text("utf-8")
    assert [verdict.reason for verdict in failures.TABLE.values() if f"`{verdict.reason}`" not in page] == []


def test_no_two_types_of_the_api_share_a_heading() -> None:
    """A link names a type by its heading, and would lead to the first of two."""
    page = (ROOT / "docs/reference/api.md").read_text("utf-8")
    assert [anchor for anchor in anchors_of(page) if re.search(r"-\d+$", anchor)] == []


def test_internal_calls_and_fields_come_last_and_are_marked() -> None:
    page = (ROOT / "docs/reference/api.md").read_text("utf-8")
    public, internal = page.split("\n## Internal calls\n")
    public_calls, internal_calls = (
        re.findall(r"^- `(\w+)` takes (.*)", one, re.MULTILINE) for one in (public, internal)
    )
    protos = "".join(path.read_text("utf-8") for path in (ROOT / "proto/raftberry/v1").glob("*.proto"))

    assert sorted(name for name, _ in public_calls + internal_calls) == sorted(
        re.findall(r"\brpc (\w+)\(", protos)
    )
    assert {": Internal." in text for _, text in public_calls} == {False}
    assert {": Internal." in text for _, text in internal_calls} == {True}
    assert "### AddMarksRequest" in internal
    assert not re.search(r": Internal\..*\n- (?!.*: Internal\.)", public)
    assert set(re.findall(r"\]\(#([\w-]+)\)", public)) - set(anchors_of(public)) == {"internal-calls"}


def test_the_reference_of_the_api_begins_with_the_service_for_sensors() -> None:
    page = (ROOT / "docs/reference/api.md").read_text("utf-8")
    assert re.findall(r"^### (.+)", page, re.MULTILINE)[0] == "ReadingService"
