"""Real nodes under a kernel with 16 KiB pages, as on a Raspberry Pi 5, with new and existing stores."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import lmdb
import pytest

from appliance.storage.directory import page_sizes
from appliance.storage.lmdb_environment import create_environment
from tests.process.support.client import values_of, write
from tests.process.support.nodes import Node

LARGE = 16_384
SYSCONF = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <unistd.h>
long sysconf(int name) {
  static long (*real)(int);
  if (!real) real = (long (*)(int))dlsym(RTLD_NEXT, "sysconf");
  return name == _SC_PAGESIZE ? 16384 : real(name);
}
"""


@pytest.fixture(scope="module")
def large_pages(tmp_path_factory: pytest.TempPathFactory) -> tuple[str, ...]:
    """Return a command prefix that makes the C library report pages of 16 KiB."""
    folder = tmp_path_factory.mktemp("sysconf")
    (folder / "sysconf.c").write_text(SYSCONF)
    library = folder / "sysconf.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, folder / "sysconf.c", "-ldl"], check=True)
    return ("env", f"LD_PRELOAD={library}")


def write_from(node: Node, first: int) -> None:
    numbers = range(first, first + 1_000)
    write(node, "kitchen", "temperature", [one * 0.25 for one in numbers], [10**18 + one for one in numbers])


def enlarge_pages(directory: Path) -> None:
    """Rewrite an LMDB environment with large pages, as an earlier version created it under such a kernel."""
    old = lmdb.Environment(str(directory), lib_version=0, readonly=True, lock=False)
    new = create_environment(directory / "large", map_bytes=1 << 30, page_bytes=LARGE)
    with old.begin() as source, new.begin(write=True) as target, source.cursor() as cursor:
        for key, value in cursor:
            target.put(key, value)
    old.close()
    new.close()
    os.replace(directory / "large/data.mdb", directory / "data.mdb")
    (directory / "large").rmdir()


@pytest.mark.long
def test_readings_survive_every_mix_of_page_sizes_of_kernel_and_files(
    tmp_path: Path, large_pages: tuple[str, ...]
) -> None:
    small = {"journal/data.mdb": 4_096, "store.1/data.mdb": 4_096}
    with Node("pi-5", tmp_path / "data", prefix=large_pages) as node:
        node.serve()
        assert page_sizes(node.data) == small
        write_from(node, 0)
        node.terminate()
        for name in ("journal", "store.1"):
            enlarge_pages(node.data / name)
        assert set(page_sizes(node.data).values()) == {LARGE}
        for first in (1_000, 2_000):
            node.serve()
            assert values_of(node, "kitchen", "temperature") == [number * 0.25 for number in range(first)]
            write_from(node, first)
            node.kill() if first == 1_000 else node.terminate()
            assert page_sizes(node.data) == {**small, "store.1/data.mdb": LARGE}
        # The same SD card in a board whose kernel has small pages.
        node.prefix = ()
        node.serve()
        assert values_of(node, "kitchen", "temperature") == [number * 0.25 for number in range(3_000)]
