"""The systems to compare with, from Debian's packages. They are unpacked in build/, so that no service starts."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path
from typing import Final

TREE: Final = Path(__file__).resolve().parents[2]
ROOT: Final = TREE / "build" / "peers"
REQUIRE: Final = TREE / "packaging" / "scripts" / "require"

PROGRAMS: Final = {
    "etcd": (("etcd-server",), "usr/bin/etcd"),
    "nats": (("nats-server",), "usr/sbin/nats-server"),
    "influxdb": (("influxdb",), "usr/bin/influxd"),
    "influx": (("influxdb-client",), "usr/bin/influx"),
    "victoriametrics": (("victoria-metrics",), "usr/bin/victoria-metrics"),
    "redis": (("redis-server", "redis-tools", "libjemalloc2", "liblzf1"), "usr/bin/redis-server"),
}
"""System -> Debian's packages (the first has the program's name), its program."""

RELEASES: Final = {"etcd": "trixie"}
"""The systems that come from a certain release of Debian. Debian 12 has only etcd 3.4."""


def folder(system: str) -> Path:
    """Return the folder in which a system's packages are unpacked."""
    return ROOT / system


def program(system: str) -> Path:
    """Return the path of the program; its package must have been fetched."""
    return folder(system) / PROGRAMS[system][1]


def fetch(system: str) -> None:
    """Download and unpack the packages that are missing."""
    if program(system).exists():
        return
    place = folder(system)
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir(parents=True)
    names, _ = PROGRAMS[system]
    if release := RELEASES.get(system):
        subprocess.run([REQUIRE, "mmdebstrap"], check=True)
        options = ("--quiet", "--variant=extract", f"--include={','.join(names)}")
        subprocess.run(["mmdebstrap", *options, release, place], check=True)
        return
    subprocess.run(["apt-get", "-q", "download", *names], cwd=place, check=True, stdout=subprocess.DEVNULL)
    for archive in sorted(place.glob("*.deb")):
        subprocess.run(["dpkg-deb", "-x", archive, place], check=True)
        archive.unlink()
    assert program(system).exists(), f"{names} have no {program(system)}"


def libraries(system: str) -> str:
    """Return the LD_LIBRARY_PATH for the shared libraries that came with the packages."""
    return os.pathsep.join(sorted({str(path.parent) for path in folder(system).glob("usr/lib/**/*.so.*")}))


def version(system: str) -> str:
    """Return Debian's version of the package that has the program, or the program's own if apt does not know it."""
    if system in RELEASES:
        return subprocess.check_output([program(system), "--version"], text=True).splitlines()[0].split()[-1]
    name = PROGRAMS[system][0][0] if system in PROGRAMS else system
    done = subprocess.run(["apt-cache", "policy", name], capture_output=True, text=True, check=True)
    return next(line.split()[1] for line in done.stdout.splitlines() if "Candidate:" in line)
