"""`script/check all` and `require`, in a repository with tiny checks. Each writes its call into the file `ran`."""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[2]
GIT = ("git", "-c", "user.name=a", "-c", "user.email=a@b", "-c", "commit.gpgsign=false")
CHECKS = {
    "broken": "echo the cause; exit 3",
    "fine": "# Arguments in script/check all: -k 'not long'\n[ $# = 0 ] || [ \"$2\" = 'not long' ]",
    "lacking": "packaging/scripts/require no-such-tool:its-package sh /no/such/file:its-data nor-this",
}
FAKES = {
    "id": 'echo "${UID_SHOWN:-1000}"',
    "apt-get": 'echo "apt-get $2 $SYSTEMD_OFFLINE$RUNLEVEL" >> ran; exit ${APT:-0}',
}
WAITING_CHECK = (
    "import os, signal, time; signal.signal(signal.SIGINT, signal.SIG_DFL); "
    'os.write(fifo := os.open("started", os.O_WRONLY), b"%d" % os.getpid()); os.close(fifo); time.sleep(600)'
)
LEAVING_TIMEOUT = (
    "import os, sys; os.setpgid(0, 0); sys.exit(os.spawnv(os.P_WAIT, sys.argv[1], sys.argv[1:]))"
)
"""timeout as it is just after its fork: a signal ends it, and its child goes on."""


def write_program(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/usr/bin/env bash\n{text}\n")
    path.chmod(0o755)


def add_check(name, text):
    write_program(Path("tests/checks", name), f'set -e\necho {name} "$@" >> ran\n{text}')


def commit():
    subprocess.run([*GIT, "add", "."], check=True)
    subprocess.run([*GIT, "commit", "--quiet", "--allow-empty", "-m", "a"], check=True)
    return subprocess.check_output([*GIT, "rev-parse", "--short=8", "HEAD"], text=True).strip()


@pytest.fixture(autouse=True)
def first_commit(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{tmp_path}/fakes:{os.environ['PATH']}")
    monkeypatch.delenv("RAFTBERRY_INSTALL", raising=False)
    for name in ("script/check", "script/release", "packaging/scripts/require", "pyproject.toml"):
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, name)
    for name, text in CHECKS.items():
        add_check(name, text)
    for name, text in FAKES.items():
        write_program(Path("fakes", name), text)
    Path(".gitignore").write_text("build\nran\n")
    subprocess.run([*GIT, "init", "--quiet"], check=True)
    return commit()


def run(*command):
    """Return the exit status, the calls of checks, and the table's rows by name, without their minutes."""
    Path("ran").write_text("")
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    rows = [re.split(" {2,}", line) for line in re.findall(r"^.* \d+\.\d  .*$", done.stdout, re.MULTILINE)]
    return done.returncode, Path("ran").read_text().splitlines(), {row[0]: [row[1], *row[3:]] for row in rows}


def run_all(*arguments):
    return run("script/check", "all", *arguments)


def test_all_goes_on_after_a_failure_and_ends_with_a_table(first_commit):
    status, ran, rows = run_all()
    assert (status, ran) == (1, ["broken", "fine -k not long", "lacking"])
    missing = "needs apt-get install --no-install-recommends its-package its-data nor-this"
    assert rows == {
        "broken": ["failed", first_commit, "status 3, see build/checks/broken.log"],
        "fine": ["passed", first_commit, "-k 'not long'"],
        "lacking": ["cannot run here", first_commit, missing],
    }
    assert Path("build/checks/broken.log").read_text() == "the cause\n"


@pytest.mark.parametrize(("names", "status"), [("fine", 0), ("fine lacking", 77), ("fine nothing", 2)])
def test_only_a_run_in_which_each_check_passes_ends_with_0(names, status):
    assert run_all(*names.split())[0] == status


def in_lane(lane, text=""):
    return f"# Lane in script/check all: {lane}\n{text}"


def test_two_lanes_run_at_once_and_the_last_lane_after_all_others():
    # Neither end of the pipe opens without the other.
    os.mkfifo("pipe")
    add_check("a-reader", "cat pipe; echo read >> ran")
    add_check("a-storm", in_lane("last"))
    add_check("a-writer", in_lane("machines", "echo > pipe; exit 3"))
    status, ran, rows = run_all("a-reader", "a-storm", "a-writer", "fine")
    assert (status, sorted(ran[:2])) == (1, ["a-reader", "a-writer"])
    assert ran[2:] == ["read", "fine -k not long", "a-storm"]
    assert [row[0] for row in rows.values()] == ["passed", "passed", "failed", "passed"]


def test_the_timed_lanes_run_at_once_after_the_others_and_before_the_last():
    os.mkfifo("pipe")
    add_check("a-storm", in_lane("last"))
    add_check("b-reader", in_lane("timed-one", "cat pipe; echo read >> ran"))
    add_check("b-writer", in_lane("timed-two", "echo > pipe"))
    status, ran, _ = run_all("a-storm", "b-reader", "b-writer", "fine")
    assert (status, ran[0], ran[3:]) == (0, "fine -k not long", ["read", "a-storm"])


def test_a_serial_run_keeps_the_order_whatever_the_lanes():
    add_check("broken", in_lane("last"))
    assert run_all("--serial")[1] == ["broken", "fine -k not long", "lacking"]


def test_status_77_without_a_reason_is_a_failure():
    add_check("fine", "exit 77")
    assert run_all("fine")[0] == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "repeated"),
    [
        ([], ["lacking"]),
        (["--outdated"], ["lacking"]),
        (["--failed"], ["broken", "lacking"]),
        (["--full"], ["fine", "lacking"]),
        (["--again"], ["broken", "fine -k not long", "lacking"]),
    ],
)
def test_a_second_run_repeats_what_could_not_run_and_what_is_asked_for(options, repeated):
    run_all()
    assert run_all(*options)[:2] == (1, repeated)


def test_a_result_keeps_its_commit_until_outdated_ones_are_repeated(first_commit):
    run_all("fine")
    second_commit = commit()
    assert run_all("fine")[2]["fine"][1] == first_commit
    assert run_all("--outdated", "fine")[2]["fine"][1] == second_commit
    Path("pyproject.toml").write_text("changed")
    assert run_all("--outdated", "fine")[2]["fine"][1].startswith(f"{second_commit}+")


@pytest.mark.long
@pytest.mark.parametrize(
    ("number", "is_passed_on"), [(signal.SIGTERM, True), (signal.SIGTERM, False), (signal.SIGKILL, True)]
)
def test_a_killed_run_is_resumed_once_its_check_has_ended(number, is_passed_on):
    if not is_passed_on:
        write_program(Path("fakes/timeout"), f"shift 5; exec {sys.executable} -c '{LEAVING_TIMEOUT}' \"$@\"")
    os.mkfifo("started")
    add_check("fine", f"exec {sys.executable} -c '{WAITING_CHECK}'")
    with subprocess.Popen(["script/check", "all"], stdout=subprocess.DEVNULL) as runner:
        check = int(Path("started").read_text())
        runner.send_signal(number)
    if number == signal.SIGKILL:
        refused = run_all()
        os.kill(check, signal.SIGKILL)
        assert refused[:2] == (2, [])
    subprocess.run(["flock", "build/checks/lock", "true"], check=True, timeout=60)
    add_check("fine", "")
    assert run_all()[:2] == (1, ["fine", "lacking"])


@pytest.mark.parametrize(
    ("apt_status", "status", "calls"), [("0", 0, ["update", "install"]), ("100", 77, ["update"])]
)
def test_root_gets_missing_packages_without_their_services(monkeypatch, apt_status, status, calls):
    monkeypatch.setenv("UID_SHOWN", "0")
    monkeypatch.setenv("APT", apt_status)
    assert run_all("lacking")[:2] == (status, ["lacking", *(f"apt-get {call} 11" for call in calls)])


@pytest.mark.long
@pytest.mark.parametrize(
    ("need", "reason"),
    [
        ("root", "needs root"),
        ("no-such-tool:", "needs no-such-tool"),
        ("root one:a two: three:b", "needs root, and two, and apt-get install --no-install-recommends a b"),
    ],
)
def test_the_table_names_a_need_that_apt_cannot_meet(need, reason):
    add_check("lacking", f"packaging/scripts/require {need}")
    assert run_all("lacking")[2]["lacking"][::2] == ["cannot run here", reason]


@pytest.mark.parametrize(
    ("upgrade", "is_built"), [("", True), ("exit 1", False), ("echo cannot run here: no; exit 77", False)]
)
def test_a_release_is_built_only_after_its_checks_have_passed(upgrade, is_built):
    write_program(Path("packaging/scripts/require"), "")
    write_program(Path("script/build-deb"), "echo built >> ran; exit 9")
    for name, text in {"package": "", "install": "", "upgrade": upgrade}.items():
        add_check(name, text)
    assert run("script/release")[1] == ["package", "install", "upgrade", *["built"] * is_built]
    assert run("script/release", "--no-checks")[1] == ["built"]


def test_an_unsigned_release_needs_no_key_and_has_all_packages():
    write_program(Path("packaging/scripts/require"), "")
    write_program(Path("script/build-deb"), "")
    Path("pyproject.toml").write_text('version = "1.2.3"\n')
    names = {
        "python3-raftberry_1.2.3_all.deb",
        *(f"raftberry_1.2.3_{arch}.deb" for arch in ("amd64", "arm64")),
        *(f"python3-grpcio-raftberry_1.2.3_{arch}.deb" for arch in ("amd64", "arm64", "armhf")),
    }
    Path("dist").mkdir()
    for name in (*names, "raftberry_1.2.3+1_amd64.deb"):
        Path("dist", name).touch()
    run("script/release", "--no-checks", "--tag", "v1.2.3", "--unsigned", "dist/packages")
    assert {path.name for path in Path("dist/packages").iterdir()} == names
