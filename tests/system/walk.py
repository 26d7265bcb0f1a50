"""docs/getting-started.md, typed word for word on fresh machines, each command timed, up to the chart and the alarm.

Run by script/check walk. Prints a table by step, and each line of output that is not as the page shows it: figures,
times, ids and secrets may differ, words may not. Exit status 1 if there is any.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from tests.system.machines import CLEAN_ENVIRONMENT, Machine, Network, run

ROOT: Final = Path(__file__).resolve().parents[2]
PAGE: Final = ROOT / "docs" / "getting-started.md"
NAMES: Final = ("pi-1", "pi-2", "pi-3")
PREFIX: Final = "walk-"
LAST_STEP: Final = "4"
"""The last step that is typed unchanged. The next names a receiver on the internet, which `ring_the_phone`
replaces."""

_PROMPT: Final = re.compile(r"^(?:pi@)?(pi-[1-3]|laptop):~ \$ (.*)$")
_REPEATED: Final = re.compile(r"sudo raftberry (?P<kind>join|token create) (?P<name>\S+)")
_VARIES: Final = (
    (re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d{3})? \S+"), "TIME"),
    (re.compile(r"rb([jt])1_[\w.…-]+"), r"SECRET-\1"),
    (re.compile(r"\b[0-9a-f]{16}\b"), "ID"),
    (re.compile(r"\d[\d.,]*"), "N"),
    (re.compile(r"\s+"), " "),
)


@dataclass(frozen=True, slots=True)
class Command:
    """A command on the page, with the output that the page shows."""

    step: str
    host: str
    text: str
    expected: tuple[str, ...]


@dataclass(slots=True)
class Walk:
    """The results of a walk: times, secrets, and differences from the page."""

    seconds: dict[str, float] = field(default_factory=dict)
    secrets: dict[str, str] = field(default_factory=dict)
    differences: list[str] = field(default_factory=list)


def commands_of(page: str) -> Iterator[Command]:
    """Yield the commands of the numbered sections, in order."""
    step, is_console = "", False
    host, text, expected = "", "", []
    for line in [*page.splitlines(), "```"]:
        if line.startswith("## "):
            step = line.removeprefix("## ") if "1" <= line[3:4] <= LAST_STEP else ""
        is_fence = line.startswith("```")
        prompt = _PROMPT.match(line) if is_console else None
        if (is_fence or prompt) and text:
            yield Command(step, host, text, tuple(expected))
            text = ""
        if is_fence:
            is_console = line == "```console" and bool(step)
        elif prompt:
            host, text, expected = prompt[1], prompt[2], []
        elif is_console and line:
            expected.append(line)


def with_output(commands: Iterable[Command]) -> Iterator[Command]:
    """Fill in the output that the page omits for a command, from the first such command, with the name replaced.

    The page shows the output of `join` and `token create` once, not for each machine and token.
    """
    shown: dict[str, Command] = {}
    for command in commands:
        kind = _REPEATED.match(command.text)
        if kind:
            first = shown.setdefault(kind["kind"], command)
            if not command.expected:
                old = _REPEATED.match(first.text)
                assert old
                lines = tuple(line.replace(old["name"], kind["name"]) for line in first.expected)
                command = replace(command, expected=lines)
        yield command


def plain(line: str) -> str:
    """Return the text without the parts that differ between machines."""
    for pattern, word in _VARIES:
        line = pattern.sub(word, line)
    return line.strip()


class Shell:
    """A user's shell on one machine."""

    def __init__(self, *command: str, folder: Path | None = None) -> None:
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            cwd=folder,
        )

    def type(self, text: str) -> list[str]:
        """Run a command and return its lines of output."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        mark = f"done-{os.urandom(8).hex()}"
        self._process.stdin.write(f"{text}\necho; echo {mark}\n")
        self._process.stdin.flush()
        lines = []
        while (line := self._process.stdout.readline().rstrip("\n")) != mark:
            assert self._process.poll() is None, f"the shell ended at: {text}"
            lines.append(line)
        return [line for line in lines if line]

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


class Site:
    """Three machines without Raftberry, and a laptop."""

    def __init__(self, base: Path, package: Path, folder: Path, ends: ExitStack) -> None:
        self.folder, self.package = folder, package
        network = Network([*NAMES, "laptop"], prefix=PREFIX)
        ends.callback(network.close)
        self.laptop_address = network.addresses["laptop"]
        self.machines = {name: self._boot(name, base, ends) for name in NAMES}
        self._laptop_hosts(network, ends)
        self.laptop = folder / "laptop"
        self.laptop.mkdir()
        self.shells = {name: Shell(*self._login(name)) for name in NAMES}
        self.shells["laptop"] = Shell("ip", "netns", "exec", f"{PREFIX}laptop", "bash", folder=self.laptop)
        for shell in self.shells.values():
            ends.callback(shell.close)

    def _boot(self, name: str, base: Path, ends: ExitStack) -> Machine:
        machine = Machine(name, base, self.folder, self.package.parent, prefix=PREFIX)
        ends.callback(machine.close)
        machine.boot()
        machine.sh("useradd", "--create-home", "--shell", "/bin/bash", "pi")
        machine.write("/etc/sudoers.d/pi", "pi ALL=(ALL) NOPASSWD: ALL\n")
        # Where `scp` puts it.
        machine.sh("cp", f"/srv/repository/{self.package.name}", "/home/pi/")
        machine.sh("ln", "-s", "/srv/raftberry", "/home/pi/")
        return machine

    def _login(self, name: str) -> tuple[str, ...]:
        # Enter the container directly as the user pi. Its console is not under test.
        return ("nsenter", "-t", str(self.machines[name].leader), "-a", *CLEAN_ENVIRONMENT, "su", "-", "pi")

    def _laptop_hosts(self, network: Network, ends: ExitStack) -> None:
        """Write the laptop's `.local` names to a hosts file, because this host runs no mDNS."""
        folder = Path("/etc/netns") / f"{PREFIX}laptop"
        folder.mkdir(parents=True)
        ends.callback(shutil.rmtree, folder)
        lines = [f"{network.addresses[name]} {name}.local" for name in NAMES]
        (folder / "hosts").write_text("\n".join(["127.0.0.1 localhost", *lines, ""]))

    def copy_to_laptop(self, text: str) -> None:
        """Imitate `scp pi@HOST.local:FILE .`, without an ssh server in the containers."""
        found = re.fullmatch(r"scp pi@(pi-[1-3])\.local:(\S+) \.", text)
        assert found, text
        shutil.copy(self.machines[found[1]].root / "home/pi" / found[2], self.laptop)


def follow(site: Site, walk: Walk, command: Command) -> None:
    text = command.text
    if text.endswith("script/install") and command.host != NAMES[0]:
        # Nodes of both kinds must form a cluster.
        text = f"sudo apt install ./{site.package.name}"
    for kind, secret in walk.secrets.items():
        text = re.sub(rf"{kind}_…", secret, text)
    began = time.monotonic()
    if text.startswith("scp "):
        site.copy_to_laptop(text)
        lines: list[str] = []
    else:
        lines = site.shells[command.host].type(text)
    seconds = time.monotonic() - began
    walk.seconds[command.step] = walk.seconds.get(command.step, 0.0) + seconds
    print(f"[{seconds:5.1f} s] {command.host}: {command.text}", flush=True)
    for line in lines:
        for found in re.findall(r"(rb[jt]1)_[\w.-]+", line):
            walk.secrets[found] = re.findall(rf"{found}_[\w.-]+", line)[0]
    if text.endswith("script/install"):
        assert "runs: a node on this machine" in lines[-1], lines
        return
    if text.startswith(("sudo apt", "scp")):
        # The output of apt is not compared.
        return
    found, expected = [plain(line) for line in lines], [plain(line) for line in command.expected]
    if not is_as_told(found, expected, is_progress=" join " in command.text):
        walk.differences.append(
            "\n".join([f"{command.host}: {command.text}", *(f"  page:    {line}" for line in command.expected),
                       *(f"  machine: {line}" for line in lines)])
        )  # fmt: skip


def is_as_told(found: list[str], expected: list[str], *, is_progress: bool) -> bool:
    """Return whether the output matches the page. With `is_progress`, any line but the last may be missing."""
    if not is_progress or not found:
        return found == expected
    rest = iter(expected)
    return all(line in rest for line in found) and found[-1] == expected[-1]


def look_at_the_chart(site: Site, walk: Walk, token: str, picture: Path) -> None:
    """Open the chart in Chromium on the laptop."""
    began = time.monotonic()
    words = ("ip", "netns", "exec", f"{PREFIX}laptop", sys.executable, "-m", "tests.system.first_chart")
    print(run(*words, "https://pi-1.local:7442/", token, str(picture)), flush=True)
    walk.seconds["4. The chart"] = walk.seconds.get("4. The chart", 0.0) + time.monotonic() - began


def ring_the_phone(site: Site, walk: Walk, page: str) -> None:
    """Type the step about the alarm, with the laptop in place of ntfy.sh and ten seconds in place of ten minutes."""
    began = time.monotonic()
    words = ("ip", "netns", "exec", f"{PREFIX}laptop", sys.executable, "-m", "tests.system.phone", "2")
    page = page.replace("https://ntfy.sh/", f"--as ntfy http://{site.laptop_address}/")
    commands = re.findall(r"^    (sudo raftberry alarm .*)$", page.replace("10m", "10s"), re.MULTILINE)
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as phone:
        assert phone.stdout is not None
        phone.stdout.readline()
        for text in (*commands, "sudo raftberry write greenhouse temperature 35"):
            print(f"pi-1: {text}", *site.shells["pi-1"].type(text), sep="\n  ", flush=True)
        messages = phone.stdout.read()
    print(f"phone:\n{messages}")
    assert "greenhouse temperature is 35, above 30" in messages
    walk.seconds["5. An alarm"] = time.monotonic() - began


def main(base: Path, package: Path, picture: Path) -> int:
    page = PAGE.read_text("utf-8")
    walk = Walk()
    with ExitStack() as ends:
        folder = Path(ends.enter_context(tempfile.TemporaryDirectory(dir=base.parent)))
        site = Site(base, package, folder, ends)
        for command in with_output(commands_of(page)):
            follow(site, walk, command)
        if not walk.differences:
            look_at_the_chart(site, walk, walk.secrets["rbt1"], picture)
            ring_the_phone(site, walk, page)
    print("\n| step | the machines took |\n|---|--:|")
    for step, seconds in walk.seconds.items():
        print(f"| {step} | {seconds:.0f} s |")
    print(f"| together | {sum(walk.seconds.values()):.0f} s |")
    for difference in walk.differences:
        print(f"\nNOT AS THE PAGE SAYS\n{difference}")
    return 1 if walk.differences else 0


if __name__ == "__main__":
    raise SystemExit(main(*map(Path, sys.argv[1:4])))
