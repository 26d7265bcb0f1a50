"""Runs programs of this host, also in a network namespace."""

from __future__ import annotations

import os
import select
import subprocess
from contextlib import suppress
from pathlib import Path


def run(
    *command: str | Path,
    is_checked: bool = True,
    with_errors: bool = False,
    typed: str = "",
    timeout_s: float = 900,
    cwd: Path | None = None,
) -> str:
    """Run a command on this host, and return its output. `typed` is its input."""
    done = subprocess.run(
        command, input=typed, cwd=cwd, capture_output=True, text=True, timeout=timeout_s, check=False
    )
    assert done.returncode == 0 or not is_checked, (
        f"{' '.join(map(str, command))}: status {done.returncode}\n{done.stdout}{done.stderr}"
    )
    return done.stdout + (done.stderr if with_errors else "")


def type_secret(*command: str, prompt: str, secret: str) -> str:
    """Run a command at a terminal, answer its prompt, and return all that the terminal has shown."""
    ours, theirs = os.openpty()
    shown, is_typed = "", False
    # getpass opens the controlling terminal.
    with subprocess.Popen(
        ["setsid", "--ctty", *command], stdin=theirs, stdout=theirs, stderr=theirs
    ) as process:
        os.close(theirs)
        # Reading fails once the command has closed its end.
        with suppress(OSError):
            while select.select([ours], [], [], 300)[0]:
                shown += os.read(ours, 4096).decode(errors="replace")
                if prompt in shown and not is_typed:
                    os.write(ours, f"{secret}\n".encode())
                    is_typed = True
        os.close(ours)
    assert (process.returncode, is_typed) == (0, True), shown
    return shown


def status_of(*command: str) -> int:
    return subprocess.run(command, input=b"", capture_output=True, timeout=600, check=False).returncode


def enter(namespace: str, *command: str | Path) -> list[str]:
    """Return the words that run a command in a network namespace. Without a command, they are a prefix."""
    # `ip netns exec` would hide the program's mounts from the next one, which Podman needs.
    return ["nsenter", f"--net=/run/netns/{namespace}", "--", *map(str, command)]
