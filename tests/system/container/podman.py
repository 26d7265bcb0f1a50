"""Runs the image localhost/raftberry with Podman, in a place of a house.

Needs `build_image` and `with_podman` of image.sh.
"""

from __future__ import annotations

import json
import os
import shlex
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from tests.process.support.nodes import ROOT
from tests.system.commands import enter, run, status_of, type_secret
from tests.system.house.house import House
from tests.system.house.machines import wait_until

IMAGE: Final = "localhost/raftberry"
SCRIPT: Final = ROOT / "packaging/container/raftberry"
ON_HOST_NETWORK: Final = ("--network", "host")
AS_IN_COMPOSE: Final = (*ON_HOST_NETWORK, "--cap-add", "NET_ADMIN,NET_RAW")
READ_ONLY: Final = ("--read-only", "--read-only-tmpfs=false", "--tmpfs", "/dev/shm:mode=1777")
"""The options that imitate Docker's --read-only: only /dev/shm is writable, and not also /run and /var/tmp."""

LOGIN_ADVICE: Final = "prints a link that logs a browser in"
"""The last words of the log after a start that has succeeded."""

_DOCKER: Final = """#!/bin/bash
before=()
while [ "$1" != raftberry ]; do before+=("$1"); shift; done
exec podman "${before[@]}" NAME "${@:2}"
"""
"""A `docker` that passes its words on to Podman, with another name for the container."""


class Container:
    """One volume, and the container that runs on it, if any. `name` is also its place in the house."""

    def __init__(self, house: House, name: str) -> None:
        self.name = name
        self.volume = house.folder / f"{name}.volume"
        self.volume.mkdir()
        house.callback(self.remove)
        house.callback(lambda: (house.results / f"{name}.log").write_text(self.log(is_checked=False)))

    def create(self, options: Sequence[str] = AS_IN_COMPOSE, **variables: str) -> None:
        """Make a new container in the place of the present one, and start it. Its host name is `name` by default."""
        self.remove()
        environment = [f"--env={name}={value}" for name, value in variables.items()]
        own = ("--name", self.name, "--hostname", self.name, "--volume", f"{self.volume}:/data")
        self.podman("run", "--detach", "--stop-timeout", "60", *own, *environment, *options, IMAGE)

    def await_log(self, text: str = LOGIN_ADVICE, *, count: int = 1) -> str:
        """Wait until the log has a text that often, and return the log."""

        def has_it() -> bool:
            log = self.log()
            assert text in log or self.state()["Running"], log
            return log.count(text) >= count

        try:
            wait_until(f"{self.name} logs {text!r}", has_it, 180)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.log()}") from None
        return self.log()

    def log(self, *, is_checked: bool = True) -> str:
        return self.podman("logs", self.name, is_checked=is_checked, with_errors=True)

    def state(self) -> dict[str, Any]:
        state: dict[str, Any] = json.loads(self.podman("inspect", self.name))[0]["State"]
        return state

    def sh(self, *command: str, is_checked: bool = True) -> str:
        """Run a command as `docker exec` does. Return its output, and its errors too if they are no failure."""
        return self.podman("exec", self.name, *command, is_checked=is_checked, with_errors=not is_checked)

    def at_terminal(self, *command: str, answer: str = "y") -> str:
        """Run a command as `docker exec -it` does, and answer its question."""
        return self.podman("exec", "-it", self.name, *command, typed=f"{answer}\n")

    def type_secret(self, *command: str, prompt: str, secret: str) -> str:
        """Run a command as `docker exec -it` does, and type a secret once it asks."""
        return type_secret(*self._podman(), "exec", "-it", self.name, *command, prompt=prompt, secret=secret)

    def on_host(self, folder: Path, *words: str, answer: str | None = None) -> str:
        """Type `raftberry WORDS` in a folder of the host, which has the script. With an answer, at a terminal."""
        # The script takes `docker` if there is one, and knows the container only as raftberry.
        with TemporaryDirectory() as tools:
            engine = Path(tools, "docker")
            engine.write_text(_DOCKER.replace("NAME", self.name))
            engine.chmod(0o755)
            command = [str(SCRIPT), *words]
            if answer is not None:
                command = ["script", "--quiet", "--return", "--command", shlex.join(command), os.devnull]
            path = f"PATH={tools}:{os.environ['PATH']}"
            return run("env", path, *command, cwd=folder, typed=f"{answer or ''}\n")

    def once(self, *words: str, options: Sequence[str] = ()) -> str:
        """Run `raftberry WORDS` in a container of its own, as `docker compose run` does."""
        volume = ("--volume", f"{self.volume}:/data")
        return self.podman(
            "run", "--rm", *ON_HOST_NETWORK, *volume, *options, IMAGE, *words, with_errors=True
        )

    def is_healthy(self) -> bool:
        """Run the image's health check."""
        return status_of(*self._podman(), "healthcheck", "run", self.name) == 0

    def stop(self) -> int:
        """Send SIGTERM, and return the exit status."""
        self.podman("stop", self.name)
        return int(self.state()["ExitCode"])

    def start(self) -> None:
        self.podman("start", self.name)

    def remove(self) -> None:
        self.podman("rm", "--force", "--ignore", "--volumes", self.name)

    def podman(self, *words: str, **options: Any) -> str:
        """Run Podman, with the options of `run`."""
        return run(*self._podman(), *words, **options)

    def _podman(self) -> list[str]:
        # No systemd runs the health check.
        return enter(self.name, "env", "DISABLE_HC_SYSTEMD=true", "podman")
