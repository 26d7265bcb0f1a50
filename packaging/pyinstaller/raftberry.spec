# PyInstaller's recipe for the one executable `raftberry`. Run by script/build inside a clean Debian bookworm root.
# The alternatives that `script/build --measure` compares it with are made only when RAFTBERRY_SHAPES=all; the reasons
# are in packaging/README.md.
import ast
import hashlib
import math
import os
import sys
import zipfile
from pathlib import Path

from PyInstaller.archive.writers import ZlibArchiveWriter
from PyInstaller.config import CONF
from PyInstaller.utils.hooks import collect_data_files, collect_submodules, copy_metadata

SITE = os.environ["RAFTBERRY_SITE"]
CLIENTS = f"{SITE}/appliance/_clients"

# Swept in by the analysis and never imported by a node or a command. tests/packaging/test_left_out.py checks that.
# Only libraries are unpacked, so a module in plain Python costs no memory: leave it in if in doubt. numpy itself imports
# numpy.ma, in `unique` and `percentile`.
UNNEEDED = [
    "IPython", "PIL", "altgraph", "curses", "distutils", "doctest", "ensurepip", "grpc_tools", "hypothesis",
    "idlelib", "lib2to3", "matplotlib", "numpy.distutils", "numpy.f2py", "numpy.fft", "numpy.random",
    "numpy.testing", "pip", "pkg_resources", "pycparser", "pydoc_data", "pytest", "readline", "scipy", "setuptools",
    "systemd.test", "tkinter", "turtle", "tzdata", "wheel", "xmlrpc", "_codecs_cn", "_codecs_hk", "_codecs_iso2022",
    "_codecs_jp", "_codecs_kr", "_codecs_tw",
]

# Libraries that apt and systemd need too. The system's own are shared with other programs and get Debian's security
# updates. packaging/debian/control depends on the first line; the second is needed only by libsystemd.
OF_THE_SYSTEM = (
    "libcrypto.so", "libgcc_s.so", "liblzma.so", "libssl.so", "libstdc++.so", "libsystemd.so", "libz.so",
    "libcap.so", "libgcrypt.so", "libgpg-error.so", "liblz4.so", "libzstd.so",
)

# Linked in by bootloader.sh. PyInstaller's own bootloader cannot start without them, so no build falls back to it.
IN_THE_BOOTLOADER = ("libpython3", "libexpat.so")

# PyInstaller's hooks for the workers of multiprocessing, for source files and for lists of modules. The program uses
# none of these, and each command would pay for the hooks' imports.
UNNEEDED_HOOKS = ("pyi_rth_multiprocessing", "pyi_rth_inspect", "pyi_rth_pkgutil")

UNPACKED_BYTES_MAX = 70_000_000
PAGE_BYTES = 16_384  # of a Raspberry Pi 5

# Chosen by name at run time, where the analysis cannot see them: our commands, the web server's loop and protocol,
# and the discovery of peers. No request uses anyio's backend; it is there for Starlette's own code that would.
BY_NAME = [
    *collect_submodules("appliance"),
    *collect_submodules("uvicorn"),
    *collect_submodules("zeroconf"),
    "anyio._backends._asyncio", "h11",
]

# The time zones as one file: 600 small ones would take a page of memory each, and be unpacked at each command.
with zipfile.ZipFile("zones.zip", "w", zipfile.ZIP_DEFLATED) as zones:
    for file in sorted(Path(SITE, "tzdata").rglob("*")):
        if file.is_file() and "__pycache__" not in file.parts:
            zones.writestr(zipfile.ZipInfo(str(file.relative_to(SITE))), file.read_bytes(), zipfile.ZIP_DEFLATED)

analysis = Analysis(
    ["main.py"],
    pathex=[SITE, CLIENTS],
    binaries=[],
    # `raftberry version` reads the version from the metadata; the dashboard is files beside the modules.
    datas=copy_metadata("raftberry") + collect_data_files("appliance", excludes=["**/*.py", "**/py.typed", "_clients"])
    + [("zones.zip", "."), (f"{CLIENTS}/raftberry_grpc/messages.binpb", "raftberry_grpc")],
    hiddenimports=BY_NAME,
    runtime_hooks=["environment.py", "interrupt.py", "leftovers.py"],
    excludes=UNNEEDED,
    noarchive=False,
    # Assertions guard invariants in production: they stay (optimize=1 would drop them).
    optimize=0,
)

# grpcio brings the roots of the public web's certificate authorities, numpy its C headers and tests' data.
analysis.datas = [
    one for one in analysis.datas
    if not one[0].startswith(("grpc/_cython/_credentials/", "numpy/_core/include/", "numpy/_core/lib/"))
    and "/tests/" not in one[0]
    # Licences are in THIRD-PARTY-LICENSES, all of them.
    and ".dist-info/licenses/" not in one[0]
]

analysis.binaries = [one for one in analysis.binaries if not one[0].startswith(OF_THE_SYSTEM + IN_THE_BOOTLOADER)]
analysis.scripts = [one for one in analysis.scripts if one[0] not in UNNEEDED_HOOKS]

unpacked_bytes = PAGE_BYTES * sum(
    math.ceil(os.path.getsize(path) / PAGE_BYTES)
    for _, path, kind in analysis.binaries + analysis.datas
    if kind != "SYMLINK"
)
print(f"build: unpacked, it takes {unpacked_bytes / 1e6:.1f} MB of memory", file=sys.stderr)
if unpacked_bytes > UNPACKED_BYTES_MAX:
    raise SystemExit(f"build: the limit is {UNPACKED_BYTES_MAX / 1e6:.0f} MB; take a library out")


def compile_without_docstrings(source):
    """Compile a module with empty docstrings. optimize=2 would drop its assertions too."""
    tree = ast.parse(Path(source).read_bytes())
    for node in ast.walk(tree):
        if isinstance(node, (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)) and ast.get_docstring(node):
            node.body[0].value.value = ""
    return compile(tree, source, "exec", dont_inherit=True)


# Our docstrings would take 1.6 MB of a node's memory. Those of the commands are their help, and some libraries edit theirs.
CONF["code_cache"][id(analysis.pure)] = (CONF["code_cache"].get(id(analysis.pure)) or {}) | {
    name: compile_without_docstrings(source)
    for name, source, _ in analysis.pure
    if name.startswith(("appliance.", "raftberry_")) and not name.startswith("appliance.cli.")
}

# Python's modules as they are, too: to inflate those that a node imports was a fifteenth of the work of its start.
ZlibArchiveWriter._COMPRESSION_LEVEL = 0
pyz = PYZ(analysis.pure)

# The name of the folder into which the package unpacks this build (installed_folder.c).
build_hash = hashlib.sha256(Path(pyz.name).read_bytes())
for name, source, kind in sorted(analysis.binaries + analysis.datas):
    content = source.encode() if kind == "SYMLINK" else Path(source).read_bytes()
    build_hash.update(name.encode() + hashlib.sha256(content).digest())
build_option = (f"pyi-build-id {build_hash.hexdigest()[:16]}", "", "OPTION")

# strip=False: script/build has stripped the libraries, all but those that wheels bring along as `NAME.libs`; strip
# breaks these (their load commands were moved by patchelf).
# upx=False: it costs start time and memory (no page is shared), and the .deb is compressed anyway.
COMMON = {"strip": False, "upx": False, "console": True}

# What is inside as it is: to inflate it takes three times as long as to copy it, at each command, and the .deb is
# compressed as a whole.
AS_IT_IS = dict.fromkeys(("BINARY", "DATA", "EXECUTABLE", "EXTENSION", "PYZ", "SPLASH", "SYMLINK"), False)
AS_IT_IS |= {"PYMODULE": True, "PYSOURCE": True}

# Without the installed folder, it unpacks into /dev/shm. That is memory on every Linux, for everybody, and may hold
# programs: no command writes to the card. The service has one of its own, which goes with it (packaging/systemd).
EXE(
    pyz, analysis.scripts, analysis.binaries, analysis.datas, [build_option],
    name="raftberry", cdict=AS_IT_IS, runtime_tmpdir="/dev/shm", **COMMON,
)

if os.environ.get("RAFTBERRY_SHAPES") == "all":
    ZlibArchiveWriter._COMPRESSION_LEVEL = 6
    small = PYZ(analysis.pure, name="small.pyz")
    EXE(small, analysis.scripts, analysis.binaries, analysis.datas, name="raftberry-deflated", **COMMON)
    unpacked = EXE(
        pyz, analysis.scripts, exclude_binaries=True, name="raftberry", contents_directory="lib", **COMMON
    )
    COLLECT(unpacked, analysis.binaries, analysis.datas, strip=False, upx=False, name="raftberry-dir")
