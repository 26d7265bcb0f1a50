"""Three secured nodes with addresses of their own, and a machine that finds them through avahi-daemon and nss-mdns.

Only for the sandbox of script/check connect: files of /etc are covered in it, and its end stops all processes.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Final

from tests.process.support.network import NAME, SUBNET, form, make_network, make_pi
from tests.process.support.nodes import Node, wait_for
from tests.system.commands import run

HOSTS: Final = {f"{SUBNET}.{number}": f"pi-{number}" for number in (1, 2, 3)}


def start_network(folder: Path, debian: Path) -> None:
    """Make the network, and start avahi-daemon from the packages that are unpacked in `debian`."""
    assert os.getpid() == 1, "run this by script/check connect"
    make_network()
    files = {
        "passwd": "root:x:0:0::/:\navahi:x:0:0::/:\n",
        "group": "root:x:0:\navahi:x:0:\n",
        "nsswitch.conf": "passwd: files\ngroup: files\nhosts: files mdns4_minimal\n",
        "resolv.conf": "nameserver 127.0.0.1\n",
        "host.conf": "multi on\n",
        # The bare name has the addresses of all nodes, as in a router.
        "hosts": "".join(f"{host} {name}.local {NAME}\n" for host, name in HOSTS.items()),
    }
    for name, text in files.items():
        (folder / name).write_text(text)
        run("mount", "--bind", str(folder / name), f"/etc/{name}")
    bus = "unix:path=/run/bus"
    os.environ["DBUS_SYSTEM_BUS_ADDRESS"] = bus
    os.environ["LD_LIBRARY_PATH"] = ":".join({str(one.parent) for one in debian.rglob("lib*.so.*")})
    os.environ["PATH"] = f"{debian}/usr/bin:{debian}/usr/sbin:{os.environ['PATH']}"
    subprocess.Popen(["dbus-daemon", "--session", f"--address={bus}"], stderr=subprocess.DEVNULL)
    wait_for("dbus-daemon", Path("/run/bus").exists)
    options = [
        "--no-drop-root",
        "--no-chroot",
        "--no-rlimits",
        f"--file={debian}/etc/avahi/avahi-daemon.conf",
    ]
    with (folder / "avahi.log").open("w") as log:
        subprocess.Popen(["avahi-daemon", *options], stderr=log)
    wait_for(f"avahi-daemon; log: {log.name}", Path("/run/avahi-daemon/socket").exists, timeout_s=30)


def form_cluster(folder: Path) -> dict[str, Node]:
    """Start and join the nodes, and return them by their address."""
    nodes = {
        host: make_pi(folder, number, host, client_address=f"{host}:7450")
        for number, host in enumerate(HOSTS, start=1)
    }
    form(list(nodes.values()))
    return nodes
