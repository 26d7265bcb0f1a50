"""The misspelt properties in the dashboard's scripts that tsc accepts.

It accepts any property of a value without a type, any key in `Object.assign`, and any prop in a template. An
assignment to `this.folow` even declares that property. But a misspelt word stands alone: nothing else has it.
"""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SCRIPTS = [path for path in ROOT.glob("appliance/web/static/**/*.js") if path.parent.name != "vendor"]
DECLARATIONS = (
    "node_modules/@typescript/*/lib/lib.dom.d.ts",
    "node_modules/@typescript/*/lib/lib.es*.d.ts",
    "node_modules/preact/src/*.d.ts",
    "node_modules/uplot/dist/uPlot.esm.js",
    "proto/raftberry/v1/*.proto",
    "appliance/web/views/*.py",
    "appliance/web/views/chart/*.py",
    "appliance/node/status/observing.py",
    # The attributes of events.
    "appliance/consensus/*.py",
)
# A dot after a word and a space begins the name of a file.
PROPERTY = re.compile(r"(?<!\S )(?<!\.)\.([a-zA-Z_]\w*)|\s([a-zA-Z_]\w*)=\$\{")
TEXT = re.compile(r'"[^"\n]*"|https://[\w./]+')


def without_comments(script: str) -> str:
    return re.sub(r"^\s*//.*", "", script, flags=re.MULTILINE)


def lone_properties(scripts: list[str], declared: set[str]) -> set[str]:
    """Return the properties and props whose word is nowhere else, and those that a class only seems to have."""
    scripts = list(map(without_comments, scripts))
    counts = Counter(re.findall(r"\w+", " ".join(scripts)))
    found = set()
    for script in scripts:
        used = {dotted or prop for dotted, prop in PROPERTY.findall(TEXT.sub('""', script))}
        found |= {word for word in used - declared if counts[word] == 1}
        for body in re.findall(r"^(?:export )?class .*?^}", script, re.MULTILINE | re.DOTALL):
            found |= _undeclared_members(body)
    return found


def _undeclared_members(body: str) -> set[str]:
    """Return what the methods of a class assign, although neither its constructor nor a field has it."""
    constructor = "".join(re.findall(r"^  constructor\(.*?^  }", body, re.MULTILINE | re.DOTALL))
    members = {
        *re.findall(r"this\.(\w+) =", constructor),
        *re.findall(r"^  (?:set )?(\w+)", body, re.MULTILINE),
    }
    assigned = set(re.findall(r"this\.(\w+) (?:\?\?|\|\||&&)?= ", body))
    for fields in re.findall(r"Object\.assign\(this, (\{.*?\})\)", body, re.DOTALL):
        assigned.update(re.findall(r"[{,]\s+(\w+)(?=[:,]|\s+})", fields))
    return assigned - members


@pytest.mark.slow  # It reads the libraries' types from node_modules.
def test_no_property_in_the_scripts_is_misspelt() -> None:
    declarations = " ".join(path.read_text() for pattern in DECLARATIONS for path in ROOT.glob(pattern))
    declared = set(re.findall(r"\w+", declarations))
    assert lone_properties([path.read_text() for path in SCRIPTS], declared) == set()


@pytest.mark.parametrize(
    "statement",
    [
        "this.folow = 1;",
        "this.folow = this.folow ?? 1;",
        "Object.assign(this, { follow: 1, folow });",
        "view.folow();",
        "html`<${Chart} folow=${1} />`;",
    ],
)
def test_a_misspelt_property_is_found(statement: str) -> None:
    script = "class View {\n  constructor() {\n    this.follow = 0;\n  }\n  move() {\n    %s\n  }\n}"
    declared = {"assign", "follow"}
    assert lone_properties([script % statement], declared) == {"folow"}
    assert lone_properties([script % statement.replace("folow", "follow")], declared) == set()
