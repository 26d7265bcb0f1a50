"""`script/test`, in a repository whose three parts are tiny."""

import os
import re
import shutil
import subprocess
import sys
from io import StringIO
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.packaging.test_check_all import ROOT, write_program
from tests.progress import Progress

PYTEST = """
for word; do [[ $word != --progress=* ]] || echo 3/7 >>"${word#*=}"; done
until [ -e seen ]; do sleep 0.05; done
echo "7 passed"
"""
"""It runs until the test has seen its progress."""

QUICK_SLEEP = "() { command sleep 0.02; SECONDS=$((SECONDS + 5)); }"


@pytest.mark.slow
@pytest.mark.parametrize(("is_terminal", "lint_status"), [(False, 0), (True, 1)])
def test_progress_shows_while_the_parts_run_and_their_results_follow(
    tmp_path: Path, is_terminal: bool, lint_status: int
) -> None:
    write_program(tmp_path / "script/setup", "")
    write_program(tmp_path / "script/lint", f"exit {lint_status}")
    write_program(tmp_path / ".venv/bin/pytest", PYTEST)
    script = shutil.copy(ROOT / "script/test", tmp_path / "script")
    environment = os.environ | {"TERM": "xterm", "BASH_FUNC_sleep%%": QUICK_SLEEP}
    ours, theirs = os.openpty() if is_terminal else os.pipe()
    shown = ""
    with (
        open(ours, "rb", 0) as output,
        subprocess.Popen([script, "--slow"], stdout=theirs, env=environment, start_new_session=True) as run,
    ):
        os.close(theirs)
        try:
            for awaited in (r"\d:\d\d .*in-memory 3/7", r"processes +passed +\d+ s"):
                while not re.search(awaited, shown):
                    more = output.read(4096)
                    assert more, shown
                    shown += more.decode()
                (tmp_path / "seen").touch()
        finally:
            (tmp_path / "seen").touch()
    assert run.returncode == lint_status
    assert re.search(f"lint +{'FAILED' if lint_status else 'passed'}", shown)
    assert shown.splitlines().count("7 passed") == 2
    assert ("\x1b" in shown) == is_terminal


@pytest.mark.slow
def test_ci_runs_each_test_once_and_the_first_command_needs_no_other_program(tmp_path: Path) -> None:
    """Real pytest selects among tiny tests, one of each kind."""
    kinds = {
        "tests/test_plain.py": "",
        "tests/test_slow.py": "slow",
        "tests/test_hypothesis.py": "hypothesis",
        "tests/test_long.py": "long",
        "tests/simulation/test_seed.py": "",
        "tests/fuzz/test_bytes.py": "",
        "tests/limits/test_limit.py": "",
        "tests/system/test_checker.py": "",
        "tests/web/test_in_browser.py": "",
        "tests/docs/test_site.py": "",
        "tests/process/test_faults.py": "process",
        "tests/process/test_smoke.py": "process",
    }
    for name, mark in kinds.items():
        marked = f"@pytest.mark.{mark}" if mark else ""
        write_text(
            tmp_path / name, f"import pytest\n{marked}\ndef test(): print({name!r}, file=open('ran', 'a'))"
        )
    write_text(tmp_path / "pytest.ini", "[pytest]\nmarkers =\n slow\n long\n process")
    shutil.copy(ROOT / "tests/conftest.py", tmp_path / "tests")
    write_program(tmp_path / "script/setup", 'echo "setup $1" >>ran')
    write_program(tmp_path / "script/lint", "echo lint >>ran")
    write_program(
        tmp_path / ".venv/bin/pytest",
        f'PYTHONPATH={ROOT} exec {Path(sys.executable).parent}/pytest "$@" -n 0',
    )
    shutil.copy(ROOT / "script/test", tmp_path / "script")
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    subprocess.run([tmp_path / ".ci/run"], check=True, start_new_session=True)
    first, second = (
        sorted(part.splitlines()) for part in (tmp_path / "ran").read_text().split("setup --test\n")
    )
    assert first == ["setup --quick", "tests/process/test_smoke.py", "tests/test_plain.py"]
    assert second == sorted({"lint", *kinds} - {*first, "tests/test_long.py"})


def write_text(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def test_a_test_counts_once_however_it_ends() -> None:
    file = StringIO()
    progress = Progress(file)
    progress.pytest_xdist_node_collection_finished(["passes", "fails twice", "crashes"])
    for name, phases in {
        "passes": {"setup": False, "call": False, "teardown": False},
        "fails twice": {"setup": False, "call": True, "teardown": True},
        "crashes": {"setup": False, "???": True},
    }.items():
        for when, failed in phases.items():
            progress.pytest_runtest_logreport(SimpleNamespace(nodeid=name, when=when, failed=failed))
    assert file.getvalue().splitlines() == ["1/3", "2/3, 1 failed", "3/3, 2 failed"]
