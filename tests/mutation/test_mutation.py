"""The mutation check makes valid mutants, outlives each of them, and counts only confirmed kills."""

import ast
import subprocess
from types import SimpleNamespace

import pytest

from tests.mutation.mutants import find_mutants, mutate
from tests.mutation.sandbox import Sandbox
from tests.mutation.trials import Trials


@pytest.mark.parametrize(
    ("code", "mutated"),
    [
        ("x = a < b == c", ["x = a <= b == c", "x = a < b != c"]),
        ("x = 'é' * (a - b)", ["x = 'é' // (a - b)", "x = 'é' * (a + b)"]),
        ("x = a and not b", ["x = a or not b", "x = a and b"]),
        ("x = min(a, 2) if b else True", [
            "x = min(a, 2) if not b else True", "x = max(a, 2) if b else True", "x = min(a, 3) if b else True",
            "x = min(a, 2) if b else False",
        ]),
        ("for x in a: continue", ["for x in a: break", "for x in a: pass"]),
        ("a += b", ["a -= b", "pass"]),
        ("x = a; x = b; return x", ["x = a; pass; return x"]),
        ("x: a | b = zip(a, b, strict=True); assert a < b", []),
    ],
)  # fmt: skip
def test_each_site_has_one_mutant(code, mutated):
    def function(body):
        return "def f(a, b):\n " + body.replace("; ", "\n ")

    source = function(code).encode()
    found = [ast.unparse(ast.parse(mutate(source, [mutant]))) for mutant in find_mutants("f.py", source)]
    assert found == [ast.unparse(ast.parse(function(body))) for body in mutated]


def test_a_mutant_keeps_its_name_when_other_code_changes():
    source = b"def f(a):\n a(); a()\n"
    names = [mutant.name for mutant in find_mutants("f.py", source)]
    assert len(set(names)) == 2
    assert names == [mutant.name for mutant in find_mutants("f.py", b"def g(a):\n a()\n" + source)][1:]


def test_only_a_test_that_fails_twice_with_a_mutant_and_passes_without_it_kills():
    flaky = iter([True, False, False])

    def first_failure(mutants, tests):
        fails = {"broken": lambda: True, "flaky": lambda: next(flaky), "sharp": lambda: "b" in mutants}
        return next((test for test in tests if fails[test]()), None)

    trials = Trials(SimpleNamespace(first_failure=first_failure), {"broken": 0, "flaky": 0, "sharp": 0})
    assert list(trials.kills(["a", "b", "c"], ["broken", "flaky", "sharp"])) == [("b", "sharp")]
    assert trials.unreliable == {"broken"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("change", "limit_s", "failed"),
    [
        ("7 -> 8", 600, None),
        ("3 -> 4", 600, "test_it.py::test_it"),
        ("1 -> 2", 600, "test_it.py::test_it"),
        ("a >> 33 -> (a << 33)", 600, "test_it.py::test_it"),
        ("break -> continue", 0.1, "test_it.py::test_it"),
    ],
    ids=["survivor", "wrong result", "failed import", "memory", "endless loop"],
)
def test_a_mutant_runs_in_a_copy_whatever_it_does(tmp_path, change, limit_s, failed):
    source = b"""if True:
    UNUSED, FIRST = 7, [0, 0][1]
    def three(a):
        while a:
            break
        bytes(a >> 33)
        return 3
    """
    original = tmp_path / "original"
    subprocess.run(["git", "init", "--quiet", original], check=True)
    (original / "subject.py").write_bytes(source)
    (original / "test_it.py").write_text("from subject import three\ndef test_it(): assert three(1) == 3")
    sandbox = Sandbox(original, tmp_path / "copy")
    (mutant,) = [each for each in find_mutants("subject.py", source) if f": {change}" in each.name]

    assert sandbox.first_failure([mutant], {"test_it.py::test_it": limit_s}) == failed
    assert sandbox.read("subject.py") == (original / "subject.py").read_bytes() == source
