"""An emulated PC with systemd, udev and USB ports, and without a network. Its root disk is new at each run."""

from __future__ import annotations

import json
import shlex
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Final

HANG_S: Final = 1_800
"""The longest wait for an answer. It only ends a hang."""

_END: Final = "exit status "


class Machine:
    def __init__(self, folder: Path, shell: IO[str], monitor: IO[str]) -> None:
        self._folder = folder
        self._shell = shell
        self._monitor = monitor
        self._ask_qemu("qmp_capabilities")
        self._read_answer()

    def sh(self, command: str, *, status: int = 0) -> str:
        """Run a command as root, check its exit status, and return its output."""
        self._send(f'bash -ec {shlex.quote(command)} </dev/null; printf "\\n{_END}$?\\n"')
        found, output = self._read_answer()
        assert found == status, f"`{command}` ended with {found}: {output}"
        return output

    def wait_until(self, condition: str) -> None:
        self.sh(f"until {condition}; do [ $SECONDS -lt 300 ]; sleep 2; done")

    def reboot(self) -> None:
        self._send("systemctl reboot")
        self._read_answer()

    def add_disk(self, name: str, size_bytes: int) -> str:
        """Plug in a new, empty disk. Return the path of its device."""
        image = self._folder / f"{name}.disk"
        with image.open("wb") as file:
            file.truncate(size_bytes)
        self._ask_qemu("blockdev-add", **{"driver": "file", "node-name": name, "filename": str(image)})
        self.plug(name)
        return _device(name)

    def plug(self, name: str) -> None:
        self._ask_qemu("device_add", driver="usb-storage", id=name, drive=name, serial=name)
        self.wait_until(f"systemctl --quiet is-active {_device(name)}")

    def unplug(self, name: str) -> None:
        self._ask_qemu("device_del", id=name)
        self.wait_until(f"! systemctl --quiet is-active {_device(name)}")

    def _send(self, line: str) -> None:
        print(line, file=self._shell, flush=True)

    def _read_answer(self) -> tuple[int, str]:
        output = ""
        while not (line := self._shell.readline()).startswith(_END):
            assert line, f"the machine has ended: see {self._folder / 'console'}"
            output += line
        return int(line.removeprefix(_END)), output.strip()

    def _ask_qemu(self, command: str, **arguments: str) -> None:
        print(json.dumps({"execute": command, "arguments": arguments}), file=self._monitor, flush=True)
        while "return" not in (answer := json.loads(self._monitor.readline())):
            assert "error" not in answer, answer


def _device(name: str) -> str:
    return f"/dev/disk/by-id/usb-QEMU_QEMU_HARDDISK_{name}-0:0"


@contextmanager
def booted(folder: Path) -> Iterator[Machine]:
    """Run the machine that make_machine.sh has left in a folder."""
    shell, its_shell = socket.socketpair()
    monitor, its_monitor = socket.socketpair()
    shell.settimeout(HANG_S)
    monitor.settimeout(HANG_S)
    with its_shell, its_monitor:
        qemu = subprocess.Popen(
            ["qemu-system-x86_64", "-M", "q35", "-accel", "tcg", "-m", "1024", "-nodefaults",
             # Five levels of page tables and copies by single bytes are slow to emulate.
             "-cpu", "max,la57=off,erms=off",
             # Its clock counts instructions, so that a busy host makes none of systemd's timeouts pass.
             "-icount", "shift=0",
             "-display", "none", "-device", "qemu-xhci", "-serial", f"file:{folder / 'console'}",
             "-chardev", f"socket,id=shell,fd={its_shell.fileno()}", "-serial", "chardev:shell",
             "-chardev", f"socket,id=monitor,fd={its_monitor.fileno()}", "-mon", "monitor,mode=control",
             "-kernel", str(folder / "vmlinuz"), "-initrd", str(folder / "initrd.gz"),
             "-drive", f"file={folder / 'root.img'},format=raw,if=virtio,snapshot=on",
             "-append", "console=ttyS0 quiet mitigations=off systemd.getty_auto=0 systemd.journald.forward_to_console"],
            pass_fds=(its_shell.fileno(), its_monitor.fileno()),
        )  # fmt: skip
    try:
        with shell, monitor, shell.makefile("rw") as commands, monitor.makefile("rw") as requests:
            yield Machine(folder, commands, requests)
    finally:
        qemu.kill()
        qemu.wait()
        for image in folder.glob("*.disk"):
            image.unlink()
