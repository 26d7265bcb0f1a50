"""The scripts explain themselves, and refuse what they do not know before they work."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

import pytest

from appliance import __version__
from tests.docs.pages import PAGES

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[2]
SCRIPTS = ROOT / "script"
CHECKS = sorted((ROOT / "tests/checks").iterdir())
CHECK_NAMES = {"all", *(path.name for path in CHECKS)}
EXPLAINED = {
    **{path.name: path for path in sorted(SCRIPTS.iterdir()) if "--help) sed -n" in path.read_text("utf-8")},
    **{f"build {name}": ROOT / "packaging/scripts" / name for name in ("executable", "repo")},
    "check": SCRIPTS / "check",
    **{f"check {path.name}": path for path in CHECKS},
}
"""The file whose first comment each command prints as its help."""


def run(name: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a script from its own folder: scripts must find the project from anywhere."""
    command = [f"./{name}", *arguments]
    return subprocess.run(command, cwd=SCRIPTS, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.parametrize("name", EXPLAINED)
def test_help_is_the_comment_at_the_top(name: str) -> None:
    text = EXPLAINED[name].read_text(encoding="utf-8")
    comment = text.split("\n", 1)[1].split("\nset -", 1)[0]
    done = run(*name.split(), "--help")
    assert done.returncode == 0
    assert done.stdout == re.sub(r"^# ?", "", comment, flags=re.MULTILINE) + "\n"


@pytest.mark.parametrize("name", ["build", "build-deb", "release", "setup", "check fuzz", "check all"])
def test_an_unknown_option_is_refused_by_name(name: str) -> None:
    done = run(*name.split(), "--sign")
    assert (done.returncode, done.stdout) == (2, "")
    assert "unknown option --sign" in done.stderr


@pytest.mark.parametrize("name", ["build", "build-deb", "release"])
def test_a_machine_of_32_bits_is_refused_before_anything_is_made(name: str) -> None:
    done = run(name, "--arch", "armhf")
    assert (done.returncode, done.stdout) == (2, "")
    assert "amd64 or arm64" in done.stderr


@pytest.mark.parametrize(
    ("tag", "reason"), [("v0.0.1", "the tag is v0.0.1"), (f"v{__version__}", "there is no key")]
)
def test_a_release_with_another_tag_or_without_its_key_is_refused(
    tag: str, reason: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("RAFTBERRY_RELEASE_KEY", raising=False)
    done = run("release", "--tag", tag, str(tmp_path / "apt"))
    assert (done.returncode, done.stdout) == (1, "")
    assert reason in done.stderr
    assert not list(tmp_path.iterdir())


def test_a_release_does_not_run_its_checks_with_the_key_in_its_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTBERRY_RELEASE_KEY", "a key")
    done = run("release", "--tag", "v0.0.1", str(tmp_path / "apt"))
    assert done.returncode == 1
    assert "the checks must not see RAFTBERRY_RELEASE_KEY" in done.stderr


def test_an_empty_secret_does_not_give_a_repository_with_a_new_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTBERRY_RELEASE_KEY", "")
    done = run("build", "repo", str(tmp_path / "apt"), "a.deb")
    assert done.returncode == 1
    assert "there is no key" in done.stderr
    assert not list(tmp_path.iterdir())


def test_only_a_job_that_does_nothing_but_sign_gets_a_secret() -> None:
    texts = [path.read_text("utf-8") for path in (ROOT / ".github/workflows").iterdir()]
    jobs = [job for text in texts for job in re.split(r"^  (?=\w+:$)", text, flags=re.MULTILINE)]
    (signing,) = (job for job in jobs if "secrets" in job)
    assert re.findall(r"run: (\S+)", signing) == ["packaging/scripts/require", "packaging/scripts/repo"]
    assert set(re.findall(r"uses: ([^/]+)/", signing)) == {"actions"}


def test_the_workflows_only_call_scripts_of_the_project() -> None:
    texts = [path.read_text("utf-8") for path in (ROOT / ".github/workflows").iterdir()]
    called = {name for text in texts for name in re.findall(r"run: (\S+)", text)}
    assert ".ci/run" in called
    assert "script/test" not in called
    assert [name for name in called if not os.access(ROOT / name, os.X_OK)] == []


@pytest.mark.parametrize(("view_status", "action"), [(0, "upload"), (1, "create")])
def test_a_release_gets_the_packages_and_checksums_that_verify_a_download(
    view_status: int, action: str, tmp_path: Path
) -> None:
    (tmp_path / "gh").write_text(f'#!/bin/sh\n[ "$2" != view ] || exit {view_status}\necho "$@"\n')
    (tmp_path / "gh").chmod(0o755)
    for name in ("a.deb", "b.deb"):
        (tmp_path / name).write_text(name)
    command = [str(ROOT / "packaging/scripts/attach"), "v1.0.0", str(tmp_path)]
    call = subprocess.check_output(command, env={"PATH": f"{tmp_path}:/usr/bin:/bin"}, text=True)
    assert re.fullmatch(rf"release {action} v1.0.0 .* -- a.deb b.deb SHA256SUMS\n", call)
    verified = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=tmp_path, text=True)
    assert verified == "a.deb: OK\nb.deb: OK\n"


def test_the_list_of_checks_has_a_sentence_for_each() -> None:
    done = run("check")
    assert done.returncode == 0
    assert re.findall(r"^  (\S+) +[A-Z].*\.$", done.stdout, re.MULTILINE) == [path.name for path in CHECKS]


def test_the_page_about_tests_explains_each_check() -> None:
    page = (ROOT / "tests/README.md").read_text(encoding="utf-8")
    assert set(re.findall(r"`script/check ([a-z][\w-]*)", page)) == CHECK_NAMES


@pytest.mark.parametrize("path", CHECKS, ids=lambda path: path.name)
def test_a_check_is_a_program_that_works_in_the_root_of_the_project(path: Path) -> None:
    assert os.access(path, os.X_OK)
    (change,) = re.findall(r"^cd .*dirname.*", path.read_text(encoding="utf-8"), re.MULTILINE)
    assert subprocess.check_output(["bash", "-c", f"{change}; pwd", path], text=True) == f"{ROOT}\n"


@pytest.mark.parametrize("script", ["check", "build"])
@pytest.mark.parametrize("name", ["nothing", "../../script/lint"])
def test_an_unknown_name_is_refused(script: str, name: str) -> None:
    done = run(script, name)
    assert (done.returncode, done.stdout) == (2, "")
    assert name in done.stderr


def test_every_script_and_check_that_a_page_or_a_script_names_exists() -> None:
    files = [*PAGES, *SCRIPTS.iterdir(), *CHECKS, *(ROOT / "packaging/scripts").iterdir()]
    text = "\n".join(path.read_text(encoding="utf-8") for path in files)
    assert set(re.findall(r"\bscript/([a-z][\w-]*)", text)) <= {path.name for path in SCRIPTS.iterdir()}
    assert set(re.findall(r"\bscript/check ([a-z][\w-]*)", text)) == CHECK_NAMES
