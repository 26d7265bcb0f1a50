"""Real systemd machines: containers with their own network namespaces on one bridge, PID 1 is systemd.

Works where this host's own PID 1 is not systemd. Needs root, systemd-nspawn, iproute2 and an unpacked Debian with
systemd. Invariant: close() leaves no process, mount, cgroup or namespace behind.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from tests.system.commands import enter, run, status_of

NETWORK: Final = "10.213.9"
BRIDGE_NAMESPACE: Final = "hub"
HOSTS: Final = Path("/run/hosts")
"""The /etc/hosts of this host's programs in the house. This host runs no mDNS."""

WAIT_S: Final = 300.0
"""The longest wait. On an idle host most take seconds, but a check runs beside other work too."""

CLEAN_ENVIRONMENT: Final = (
    "env", "-i", "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "LANG=C.UTF-8",
    "DEBIAN_FRONTEND=noninteractive",
)  # fmt: skip

# PID 1 of a container needs its own cgroup: without it all containers share /system.slice/raftberry.service.
# nspawn forbids even to ask for the clock's state, which a real machine allows. The container still cannot set it.
# It may change its network, which is its own.
_BOOT: Final = """
set -eu
mkdir -p /run/systemd; mount -t tmpfs tmpfs /run/systemd
mkdir -p "$3"; echo $$ > "$3/cgroup.procs"
exec systemd-nspawn --quiet --boot --directory="$2" --machine="$1" --register=no --keep-unit --console=pipe \
  --network-namespace-path="/run/netns/$1" --resolv-conf=off --timezone=off --link-journal=no \
  --capability=CAP_NET_ADMIN --system-call-filter="adjtimex clock_adjtime" "${@:4}"
"""


def curl(place: str, url: str, *options: str | Path, is_checked: bool = True) -> str:
    always = ("--fail", "--silent", "--show-error", "--noproxy", "*", "--max-time", "30")
    return run(*enter(place, "curl", *always, *options, url), is_checked=is_checked)


def wait_until(what: str, is_so: Callable[[], object], timeout_s: float = WAIT_S) -> float:
    """Wait for a condition and return the seconds it took. Raise AssertionError with `what` after `timeout_s`."""
    began = time.monotonic()
    while not is_so():
        assert time.monotonic() - began < timeout_s, f"not within {timeout_s} s: {what}"
        time.sleep(0.1)
    return time.monotonic() - began


class Network:
    """A bridge, and one network namespace with an address for each machine."""

    def __init__(self, names: Sequence[str], *, has_dhcp: bool = False) -> None:
        """Create the network. With `has_dhcp`, the machines do not get their `addresses`, and must ask for others."""
        self._has_dhcp = has_dhcp
        self._boards = dict.fromkeys(names, 0)
        self.addresses = {name: f"{NETWORK}.{number}" for number, name in enumerate(names, start=1)}
        run("ip", "netns", "add", BRIDGE_NAMESPACE)
        self._hub("link", "set", "lo", "up")
        self._hub("link", "add", "hub", "type", "bridge")
        self._hub("addr", "add", f"{NETWORK}.254/24", "dev", "hub")
        self._hub("link", "set", "hub", "up")
        for name in names:
            self._add(name)
            self.mend(name)

    def cut(self, name: str) -> None:
        """Pull the machine's cable."""
        self._hub("link", "set", self._port(name), "down")

    def isolate(self, name: str) -> None:
        """Cut the machine off behind a switch: it keeps its link."""
        self._hub("link", "set", self._port(name), "nomaster")

    def mend(self, name: str) -> None:
        self._hub("link", "set", self._port(name), "master", "hub", "up")

    def reset(self, name: str) -> None:
        """Forget the connections and addresses of a machine that is off, as its kernel would. Its cable is out."""
        self._hub("link", "del", self._port(name))
        run("ip", "netns", "del", name)
        self._add(name)

    def change_board(self, name: str) -> None:
        """Do as reset(), and give the machine another hardware address."""
        self._boards[name] += 1
        self.reset(name)

    def add_wifi(self, name: str) -> None:
        """Give the machine a second link to the bridge, wlan0."""
        peer = ("name", "wlan0", "netns", name)
        self._hub("link", "add", f"w-{name}", "master", "hub", "up", "type", "veth", "peer", *peer)

    def remove_wifi(self, name: str) -> None:
        self._hub("link", "del", f"w-{name}")

    def close(self) -> None:
        for name in (*self.addresses, BRIDGE_NAMESPACE):
            run("ip", "netns", "del", name, is_checked=False)

    def _add(self, name: str) -> None:
        address = self.addresses[name]
        hardware_address = f"02:00:00:00:{self._boards[name]:02x}:{int(address.rpartition('.')[2]):02x}"
        run("ip", "netns", "add", name)
        peer = ("name", "host0", "address", hardware_address, "netns", name)
        self._hub("link", "add", self._port(name), "type", "veth", "peer", *peer)
        run("ip", "-n", name, "link", "set", "lo", "up")
        if not self._has_dhcp:
            run("ip", "-n", name, "addr", "add", f"{address}/24", "dev", "host0")
        run("ip", "-n", name, "link", "set", "host0", "up")

    @staticmethod
    def _port(name: str) -> str:
        return f"p-{name}"[:15]

    def _hub(self, *words: str) -> None:
        run("ip", "-n", BRIDGE_NAMESPACE, *words)


class Machine:
    """One container. Its user pi may use sudo, and has the sources in the home folder if the machine has them."""

    def __init__(self, name: str, folder: Path, layers: Sequence[Path]) -> None:
        """Prepare the container. The last layer is a Debian, and each before it is the `changes` of a machine."""
        self.name, self._folder = name, folder
        self.root, self.changes = folder / "root", folder / "up"
        # No namespace separates the cgroups of two houses.
        self._cgroup = Path(f"/sys/fs/cgroup/raftberry-{name}-{os.urandom(4).hex()}")
        for part in ("up", "work", "root"):
            (folder / part).mkdir(parents=True)
        options = f"lowerdir={':'.join(map(str, layers))},upperdir={self.changes},workdir={folder / 'work'}"
        run("mount", "-t", "overlay", "overlay", "-o", options, self.root)
        self.write("/etc/hostname", f"{name}\n")
        self.write("/etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {name}\n")
        self.write("/etc/machine-id", f"{os.urandom(16).hex()}\n")
        self.write("/etc/resolv.conf", "nameserver 127.0.0.1\n")
        if not (self.root / "home/pi").exists():
            run("chroot", self.root, "/usr/sbin/useradd", "--create-home", "--shell", "/bin/bash", "pi")
            self.write("/etc/sudoers.d/pi", "pi ALL=(ALL) NOPASSWD: ALL\n")
            if (self.root / "srv/raftberry").exists():
                (self.root / "home/pi/raftberry").symlink_to("/srv/raftberry")
        self._binds: list[str] = []
        self._boot_words: Sequence[str] = ()
        self._nspawn: subprocess.Popen[bytes] | None = None
        self._shell: subprocess.Popen[str] | None = None
        self._init_pid = 0

    @property
    def is_on(self) -> bool:
        return self._nspawn is not None

    def bind(self, folder: Path, path: str) -> None:
        """Show a folder of this host at `path`, from the next boot on."""
        self._binds.append(f"--bind={folder}:{path}")

    def boot_with(self, *words: str) -> None:
        """Add options of nspawn, and then words of the kernel's command line, from the next boot on."""
        self._boot_words = words

    def write(self, path: str, text: str) -> None:
        file = self.root / path.removeprefix("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def power_on(self) -> None:
        with (self._folder / "console").open("ab") as console:
            self._nspawn = subprocess.Popen(
                ["unshare", "--mount", "bash", "-c", _BOOT, "boot", self.name, self.root, self._cgroup, *self._binds,
                 *self._boot_words],
                stdin=subprocess.DEVNULL, stdout=console, stderr=console,
            )  # fmt: skip

    def await_boot(self) -> None:
        """Wait until systemd says that it is running."""
        wait_until(f"{self.name}: systemd answers", self._has_systemd)
        self.sh("systemctl", "is-system-running", "--wait", is_checked=False)

    def _has_systemd(self) -> bool:
        assert self._nspawn is not None
        assert self._nspawn.poll() is None, (self._folder / "console").read_text(errors="replace")[-2_000:]
        process = self._nspawn.pid
        with contextlib.suppress(OSError):
            for child in Path(f"/proc/{process}/task/{process}/children").read_text().split():
                self._init_pid = int(child)
                return (
                    status_of("nsenter", "-t", child, "-m", "-p", "test", "-S", "/run/systemd/private") == 0
                )
        return False

    def sh(self, *command: str, **options: Any) -> str:
        """Run a command as root in the container, with the options of `run`."""
        return run(*self.inside(*command), **options)

    def inside(self, *command: str) -> list[str]:
        """Return the words that run a command as root in the container."""
        return ["nsenter", "-t", str(self._init_pid), "-a", *CLEAN_ENVIRONMENT, *command]

    def type(self, text: str, *, is_checked: bool = True) -> list[str]:
        """Run a command in the shell of the user pi, and return its lines of output. A question gets Enter.

        The shell lasts until the machine is off, so a command may use the variables of an earlier one.
        """
        shell = self._shell = self._shell or subprocess.Popen(
            self.inside("su", "-", "pi"),
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        )  # fmt: skip
        mark = f"done-{os.urandom(8).hex()}"
        print(f"{text}; printf '\\n{mark} %s\\n' $?\n", file=shell.stdin, flush=True)
        lines = []
        while not (line := shell.stdout.readline().rstrip("\n")).startswith(mark):
            assert shell.poll() is None, f"the shell ended at: {text}"
            lines.append(line)
        assert line == f"{mark} 0" or not is_checked, "\n".join([f"{self.name}: {text} failed", *lines])
        return [line for line in lines if line]

    def journal(self) -> str:
        """Return the journal of all boots. The container need not run."""
        read = ("journalctl", "--root", self.root, "--merge", "--output", "short-unix")
        return run(*read, is_checked=False)

    def status_of(self, command: str) -> int:
        """Return the exit status of a shell command."""
        return status_of(*self.inside("sh", "-c", command))

    def install(self, package: str) -> None:
        self.sh("apt-get", "install", "-y", "-q", package)

    def rows(self, *command: str) -> Any:
        """Return what a command of raftberry prints as JSON."""
        return json.loads(self.sh("raftberry", *command, "--timeout", "2m", "-o", "json"))

    def token(self, name: str, *rights: str) -> str:
        return token_in(self.sh("raftberry", "token", "create", name, *rights))

    def authority_pem(self) -> str:
        return self.sh("raftberry", "token", "ca")

    def leads(self) -> bool:
        return "leader of" in self.unit("StatusText")["StatusText"]

    def take_the_lead(self) -> None:
        self.sh("raftberry", "transfer", self.name)
        wait_until(f"{self.name} leads", self.leads)

    def memory_bytes(self, unit: str = "raftberry") -> Counter[str]:
        """Return the sums over the processes of a service, by their names in /proc: Rss, Pss, RssAnon."""
        processes = f"find /sys/fs/cgroup -path '*/{unit}.service/cgroup.procs' -exec cat {{}} +"
        script = f"for each in $({processes}); do cat /proc/$each/status /proc/$each/smaps_rollup; done"
        text, sizes = self.sh("sh", "-c", script, is_checked=False), Counter[str]()
        for name, size_kib in re.findall(r"^(\w+):\s+(\d+) kB", text, re.MULTILINE):
            sizes[name] += int(size_kib) << 10
        assert sizes["Rss"], f"{unit} has no process"
        return sizes

    def unpacked_bytes(self) -> int:
        """Return the size of what the node has unpacked into memory: nothing, if it uses the installed folder."""
        folder = f"/proc/{self.unit('MainPID')['MainPID']}/root/dev/shm"
        return int(self.sh("du", "-sB1", folder).split()[0])

    def exposure(self, unit: str = "raftberry") -> float:
        shown = self.sh("systemd-analyze", "security", unit, "--no-pager")
        return float(shown.rsplit(".service: ", 1)[1].split()[0])

    def unit(self, *names: str) -> dict[str, str]:
        """Return properties of raftberry.service."""
        shown = self.sh("systemctl", "show", "raftberry", "-p", ",".join(names))
        return dict(line.split("=", 1) for line in shown.splitlines())

    def is_active(self, unit: str = "raftberry") -> bool:
        return self.sh("systemctl", "is-active", unit, is_checked=False).strip() == "active"

    def has_address(self, address: str) -> bool:
        """Return whether the container runs and has this IPv4 address. Starts no process."""
        try:
            routes = Path(f"/proc/{self._init_pid}/net/fib_trie").read_text()
        except OSError:
            return False
        return re.search(rf"-- {re.escape(address)}\n(?: +/.*\n)*? +/32 host LOCAL", routes) is not None

    def freeze(self, is_frozen: bool = True) -> None:
        """Stop or continue all processes of the container. Its kernel still answers, as when a card hangs."""
        (self._cgroup / "cgroup.freeze").write_text(str(int(is_frozen)))

    def shut_down(self) -> None:
        """Shut down in order, as the power button does."""
        assert self._nspawn is not None
        if self._shell is not None:
            # A shutdown stops all processes for a moment. The shell's nsenter would stop too, and never reap it.
            self._shell.communicate("exit\n", timeout=120)
        self._nspawn.send_signal(signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._nspawn.wait(120)
        self.kill()

    def kill(self) -> None:
        """Kill all processes of the container at once."""
        if self._nspawn is not None and self._nspawn.poll() is None:
            # Process 0 would be this one's whole group.
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._init_pid or self._nspawn.pid, signal.SIGKILL)
            with contextlib.suppress(OSError):
                self.freeze(False)
            self._nspawn.wait(120)
        self._nspawn, self._shell, self._init_pid = None, None, 0

    def close(self) -> None:
        self.kill()
        run("umount", "--lazy", self.root)
        run("find", self._cgroup, "-depth", "-type", "d", "-delete", is_checked=False)
        shutil.rmtree(self._folder, ignore_errors=True)


def token_in(output: str) -> str:
    return re.findall(r"rbt1_\S+", output)[0]
