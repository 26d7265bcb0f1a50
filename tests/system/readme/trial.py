"""Types the README's trial once with each node as the leader."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.process.support.nodes import ROOT, wait_for
from tests.system.cluster.sandbox import find_sandbox

NODES = ("node-1", "node-2", "node-3")


class Terminal:
    """A user's shell in a clone that has never run a trial."""

    def __init__(self, home: Path) -> None:
        self._clone = home / "a clone"
        (self._clone / "script").mkdir(parents=True)
        for name in (".venv", "docs", "script/run"):
            (self._clone / name).symlink_to(ROOT / name)
        # The checkout is set up, and there is no network here. first_minute.sh has the real setup.
        (self._clone / "script/setup").symlink_to("/bin/true")
        self._environment = {"HOME": str(home), "PATH": os.defpath, "LANG": "C.UTF-8"}

    @contextmanager
    def trial(self, command: list[str], screen: Path) -> Iterator[None]:
        with screen.open("w") as file:
            trial = subprocess.Popen(command, cwd=self._clone, env=self._environment, stdout=file)
        try:
            wait_for(
                "the live view", lambda: "leads in term" in screen.read_text() or trial.poll() is not None
            )
            yield
        finally:
            trial.terminate()
            trial.wait()
        assert trial.returncode == 0

    @contextmanager
    def running(self, line: str, screen: Path) -> Iterator[subprocess.Popen[bytes]]:
        command = ["bash", "-ec", f". .venv/bin/activate; exec {line}"]
        with (
            screen.open("w") as file,
            subprocess.Popen(command, cwd=self._clone, env=self._environment, stdout=file) as process,
        ):
            try:
                yield process
            finally:
                process.terminate()

    def type(self, *lines: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        command = ["bash", "-ec", "\n".join(lines)]
        done = subprocess.run(
            command,
            cwd=self._clone,
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=600,
            check=False,
        )
        assert done.returncode == 0 or not check, done
        return done

    def is_well(self) -> bool:
        rows = json.loads(self.type(".venv/bin/raftberry status -o json", check=False).stdout or "[]")
        roles = sorted(row["role"] for row in rows if row.get("has_quorum"))
        return roles == ["follower", "follower", "leader"]


def try_the_lock(terminal: Terminal, home: Path) -> None:
    """Run the README's line twice. The second program begins only when the first has ended."""
    (line,) = re.findall(r"(?m)^    (raftberry kv lock .*)", (ROOT / "README.md").read_text("utf-8"))
    first, second = home / "first", home / "second"
    with terminal.running(line, first) as holder:
        wait_for("the first program", first.read_text)
        with terminal.running(line, second):
            wait_for("five more dates", lambda: len(first.read_text().splitlines()) > 5)
            assert not second.read_text()
            holder.terminate()
            wait_for("the second program", second.read_text)


def try_with(leader: str, home: Path) -> None:
    text = (ROOT / "README.md").read_text("utf-8").partition("\n## Try it\n")[2].partition("Ctrl-C")[0]
    start, *commands = re.findall(r"(?m)^    (.*)", text)
    (promised,) = re.findall(r"```text\n(.*)\n", text)
    terminal, screen = Terminal(home), home / "screen"
    with terminal.trial([start], screen):
        processes = dict(re.findall(r"(?m)^(node-\d)  process (\d+)", screen.read_text()))
        assert tuple(processes) == NODES, screen.read_text()
        assert "runs in" in terminal.type(start, check=False).stderr
        wait_for("all nodes", terminal.is_well)
        terminal.type(f".venv/bin/raftberry transfer {leader}")
        seen = len(screen.read_text())

        output = terminal.type(*commands).stdout
        print(f"With {leader} as the leader:\n{output}", flush=True)
        assert f"{leader} is paused: kill -STOP {processes[leader]}\n{promised}\n" in output
        assert re.search(r"(?m) counter +n +count +2000$", output)
        assert re.search(rf"(?m)^{leader} +unreachable", screen.read_text()[seen:])

        wait_for("the paused node", terminal.is_well)
        own_copy = f".venv/bin/raftberry latest counter -e unix:.run/nodes/{leader}/raftberry.sock -o json"
        wait_for(
            "its catch-up",
            lambda: [row["value"] for row in json.loads(terminal.type(own_copy).stdout)] == [1999],
        )

        try_the_lock(terminal, home)

        os.kill(int(processes[leader]), signal.SIGKILL)
        new_process = rf"(?m)^{leader}  process (?!{processes[leader]} )\d+"
        wait_for("the restarted node's process id", lambda: re.search(new_process, screen.read_text()))
    assert terminal.type(f"{start} --data", check=False).returncode == 1
    assert terminal.type(f"{start} --unknown", check=False).returncode == 2
    assert "no trial runs" in terminal.type(f"{start} --pause node-1", check=False).stderr


def try_without_sockets(home: Path) -> None:
    """Follow the trial's own guide in a folder whose path is too long for a socket."""
    terminal, screen = Terminal(home), home / "screen"
    start = ["script/run", "--data", "long" * 30]
    with terminal.trial(start, screen):
        guide = screen.read_text().partition("in this folder:\n")[2].partition("  python ")[0]
        pause = shlex.join([*start, "--pause", "node-1"])
        terminal.type(guide, pause, "raftberry write pump bar 3.1 --timeout 2m")
        assert "paused already" in terminal.type(pause, check=False).stderr


def try_all() -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for leader in NODES:
        with tempfile.TemporaryDirectory() as home:
            try_with(leader, Path(home))
    with tempfile.TemporaryDirectory() as home:
        try_without_sockets(Path(home))


if __name__ == "__main__":
    if sys.argv[1:] == ["--in-sandbox"]:
        try_all()
    else:
        sandbox, reason = find_sandbox()
        assert sandbox, reason
        subprocess.run([*sandbox, sys.executable, "-m", __spec__.name, "--in-sandbox"], check=True)
