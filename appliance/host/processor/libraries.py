"""Finds out whether the installed numpy and pcodec run on this processor.

Invariant: a library is refused only after it has died in a self-test, in a process of its own. So every build that
works here is accepted. A processor that has all the instructions gets no self-test.
"""

from __future__ import annotations

import ctypes
import faulthandler
import os
import resource
import shlex
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Final

from appliance.errors import ConfigurationError
from appliance.host import container, manual
from appliance.host.processor.guard import ImportGuard

INSTRUCTIONS: Final = {
    "numpy": {"SSSE3": (0, 6, 9), "SSE4.1": (0, 6, 19), "SSE4.2": (0, 6, 20), "POPCNT": (0, 6, 23)},
    "pcodec": {"AVX2": (1, 5, 5), "BMI1": (1, 5, 3), "BMI2": (1, 5, 8), "LZCNT": (2, 6, 5)},
}
"""The instructions that each PyPI wheel needs: leaf, word and bit of the active features in <sys/platform/x86.h>."""


def require_library(library: str) -> None:
    """Raise ConfigurationError if this library of INSTRUCTIONS cannot run here."""
    if refusal := find_refusal(library):
        raise ConfigurationError("; ".join(refusal))


@cache
def find_refusal(library: str) -> tuple[str, str] | None:
    """Return why this library of INSTRUCTIONS cannot run here and what to do, or None if it can."""
    # pcodec imports numpy, and another build of pcodec would not help that.
    if library == "pcodec" and (refusal := find_refusal("numpy")):
        return refusal
    missing = missing_instructions(library)
    if not missing or not _dies_in_self_test(library):
        return None
    return f"this processor lacks {', '.join(missing)}, which the installed {library} needs", _remedy(library)


def missing_instructions(library: str) -> Sequence[str]:
    """Return the instructions of the library's wheel that this processor lacks. Empty if unknown, or if it is no x86.

    glibc is asked, because the shipped unit hides /proc/cpuinfo.
    """
    leaf = getattr(ctypes.CDLL(None), "__x86_get_cpuid_feature_leaf", None)
    if leaf is None:
        return []
    leaf.restype = ctypes.POINTER(ctypes.c_uint)
    return [
        name for name, (index, word, bit) in INSTRUCTIONS[library].items() if not leaf(index)[word] >> bit & 1
    ]


def _dies_in_self_test(library: str) -> bool:
    """Use the library in a forked child. Unlike a new program, that stays inside an emulator, and is quick."""
    try:
        child = os.fork()
        if not child:
            try:
                _run_self_test(library)
            finally:
                os._exit(0)
        _, status = os.waitpid(child, 0)
    except OSError:
        return False
    return os.waitstatus_to_exitcode(status) == -signal.SIGILL


def _run_self_test(library: str) -> None:
    sys.meta_path[:] = [finder for finder in sys.meta_path if not isinstance(finder, ImportGuard)]
    # The expected death leaves no message and no core dump. The unit forbids setrlimit, and has no dumps anyway.
    faulthandler.disable()
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
    with suppress(OSError, ValueError):
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    try:
        _use(library)
    except RuntimeError as error:
        # numpy tests the processor itself, if it gets that far.
        if "baseline optimizations" in str(error):
            signal.raise_signal(signal.SIGILL)


def _use(library: str) -> None:
    squares = import_module("numpy").arange(1_000) ** 2
    if library == "pcodec":
        # With AVX and without AVX2, the import alone may succeed.
        pcodec = import_module("pcodec")
        pcodec.standalone.simple_decompress(pcodec.standalone.simple_compress(squares, pcodec.ChunkConfig()))


def _remedy(library: str) -> str:
    if library == "numpy":
        return "in a virtual machine, choose the CPU type `host`; an older processor cannot run a node"
    page = manual.locate_page("docs/start/install.md")
    return (
        f'{_rebuild_advice()}; in a virtual machine, the CPU type `host` may do; see "Processors" in {page}'
    )


def _rebuild_advice() -> str:
    """Return the step that replaces the pcodec of this installation. Another kind's step would not."""
    if container.volume():
        return (
            "build the image on this machine, with `docker compose build --no-cache && docker compose up -d`"
        )
    if getattr(sys, "frozen", False):
        return "install a package that `sudo script/build-deb --any-processor` has made"
    environment = Path(sys.prefix)
    setup = environment.parent / "script/setup"
    if environment.name == ".venv" and os.path.isfile(setup):
        return f"compile it with `{shlex.quote(str(setup))}`"
    if os.path.isfile(environment / "share/raftberry/version"):
        command = "sudo script/install"
    else:
        command = f"packaging/scripts/pcodec install {shlex.quote(sys.executable)} build/pcodec"
    return f"compile it with `{command}` in a clone on this machine"
