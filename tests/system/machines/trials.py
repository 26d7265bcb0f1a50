"""What must work on each machine, and what must be refused there. script/check machines has built what they need."""

import json
import os
import shutil
import statistics
import subprocess
import sys
from pathlib import Path

import pcodec
import pytest

from appliance import __version__
from appliance.cli.main import COMMANDS
from tests.process.support.nodes import ROOT, STEADY, Cluster, Node, Program, raftberry

pytestmark = pytest.mark.timeout(1_800)

HERE = Path(__file__).parent
ROOTS = ROOT / "build/machines"
EXECUTABLE = str(ROOT / "dist/amd64/raftberry")
WITH_THE_WHEEL = (sys.executable, "-m", "appliance")
READINGS = 2_000


def emulated(machine, processor, *command, root="/"):
    # Another Debian must not find this tree, which it would below /tmp.
    prefix = () if root == "/" else ("env", "-u", "PYTHONPATH")
    return Program(
        processor, command=(*prefix, str(HERE / "emulate"), machine, processor, str(root), *command)
    )


def with_kernel(version, program):
    return Program(version, command=(sys.executable, str(HERE / "old_kernel.py"), version, *program.command))


def import_through(node, program, sensor, folder):
    """Import enough readings for pcodec, so that the command compresses them. Return their values."""
    values = [round(3 + number * 37 % 100 / 100, 2) for number in range(READINGS)]
    file = folder / f"{sensor}.csv"
    file.write_text(
        "time,bar\n" + "".join(f"{1_750_000_000 + 7 * n},{one}\n" for n, one in enumerate(values))
    )
    raftberry("import", str(file), "--sensor", sensor, "--yes", *reach(node), program=program)
    return values


def reach(node):
    return "-e", node.endpoints[0], "--timeout", "120s"


def read_from(node, sensor):
    rows = node.rows("query", sensor, "bar", "--since", "2025-01-01", "--consistency", "local")
    return [row["value"] for row in rows]


def runs_beside_a_node_with_the_wheel(program, folder):
    with Cluster(folder, size=2, secured=True, settings=STEADY) as cluster:
        modern, weak = cluster.nodes
        weak.program = program
        cluster.form()
        written = {
            "modern": import_through(modern, modern.program, "modern", folder),
            "weak": import_through(weak, program, "weak", folder),
        }
        cluster.wait_equal_state()
        for node in cluster:
            node.checkpoint()
        assert weak.terminate() == 0
        weak.serve()
        cluster.wait_equal_state()
        for node in cluster:
            assert {sensor: read_from(node, sensor) for sensor in written} == written
        print(f"\n{modern.command('verify').stdout}", end="")
        assert weak.terminate() == 0


def refusal_of(program, folder):
    with Node("old", folder / "old", program=program) as node:
        node.start()
        assert node.wait_exit() == 2, node.log
        return node.log


def findings_of(program, folder):
    words = ("doctor", "--data", str(folder), "-e", f"unix:{folder}/none", "-o", "json")
    return {one["what"]: one for one in json.loads(raftberry(*words, status=1, program=program).stdout)}


def test_celeron_with_the_oldest_kernel_runs_the_release(tmp_path):
    runs_beside_a_node_with_the_wheel(
        with_kernel("3.17", emulated("x86_64", "Westmere", EXECUTABLE)), tmp_path
    )


def test_celeron_passes_doctor_with_the_release(tmp_path):
    assert "processor" not in findings_of(emulated("x86_64", "Westmere", EXECUTABLE), tmp_path)


def test_celeron_build_of_pcodec_writes_the_bytes_of_the_wheel():
    def run(file, *prefix):
        command = [*prefix, sys.executable, "-m", "tests.system.machines.pcodec_bytes", str(file)]
        return json.loads(subprocess.check_output(command))

    files = {"wheel": pcodec.pcodec.__file__, "compiled": ROOT / "build/freeze-amd64/pcodec.so"}
    turns = [{name: run(file) for name, file in files.items()} for _ in range(3)]
    # The C library computes logarithms in another way without FMA, and pcodec's choices depend on them.
    on_celeron = run(files["compiled"], *emulated("x86_64", "Westmere").command)
    assert {result["digest"] for turn in turns for result in turn.values()} == {on_celeron["digest"]}
    assert on_celeron["streams"] > 1_000
    print(f"\n{on_celeron['streams']} streams are equal. CPU for a reading on this machine:")
    for name in files:
        costs = [
            statistics.median(turn[name][cost] for turn in turns) for cost in ("encoding_ns", "decoding_ns")
        ]
        print("  {}: {:.1f} ns to encode, {:.1f} ns to decode".format(name, *costs))


@pytest.mark.parametrize("processor", ["Westmere", "IvyBridge"])
def test_celeron_refuses_the_wheel(processor, tmp_path):
    program = emulated("x86_64", processor, *WITH_THE_WHEEL)
    assert "lacks AVX2" in refusal_of(program, tmp_path)
    assert "lacks AVX2" in findings_of(program, tmp_path)["processor"]["found"]


def test_kvm64_refuses_the_release_and_keeps_the_commands_that_work(tmp_path):
    program = emulated("x86_64", "kvm64", EXECUTABLE)
    assert "SSE4.2" in refusal_of(program, tmp_path)
    assert "CPU type" in findings_of(program, tmp_path)["processor"]["advice"]
    assert "SSE4.2" in raftberry("dev", "--data", str(tmp_path), status=2, program=program).stderr
    with Node("modern", tmp_path / "modern") as node:
        node.serve()
        assert "modern" in raftberry("status", *reach(node), program=program).stdout


EACH_COMMAND = """
import sys
from appliance.__main__ import main
for name in sys.argv[1:]:
    sys.argv[1:] = [name, "--help"]
    try:
        main()
    except SystemExit as end:
        assert end.code in (0, 2)
"""


def test_kvm64_lets_no_command_die():
    done = raftberry(*COMMANDS, program=emulated("x86_64", "kvm64", sys.executable, "-c", EACH_COMMAND))
    assert all("SSE4.2" in line for line in done.stderr.splitlines())


def test_kernel_before_the_oldest_is_named(tmp_path):
    program = with_kernel("3.16", emulated("x86_64", "Westmere", EXECUTABLE))
    assert "(Linux 3.16) lacks the call memfd_create" in refusal_of(program, tmp_path)
    assert "Linux 3.17" in findings_of(program, tmp_path)["kernel"]["found"]
    # The refused start has left nothing in the way of the next.
    with Node("old", tmp_path / "old") as node:
        node.serve()


def test_container_that_a_celeron_has_built_runs_there(tmp_path):
    image = os.environ["IMAGE_ROOT"]
    runs_beside_a_node_with_the_wheel(
        emulated("x86_64", "Westmere", "/opt/raftberry/bin/raftberry", root=image), tmp_path
    )


def test_container_asks_for_the_zone_unless_it_has_the_hosts(tmp_path):
    def set_alarm(*variables, status):
        command = ("env", "-u", "TZ", *variables, "/opt/raftberry/bin/raftberry")
        program = emulated("x86_64", "Westmere", *command, root=os.environ["IMAGE_ROOT"])
        words = ("alarm", "set", "freezer", "freezer/temperature", "--above", "10", "--quiet", "22:00-07:00")
        return raftberry(*words, *reach(node), status=status, program=program)

    with Node("nas", tmp_path / "nas") as node:
        node.serve()
        assert "give --timezone" in set_alarm(status=2).stderr
        set_alarm("_RAFTBERRY_HOST_TZ=US/Pacific", status=0)
        assert "22:00-07:00 US/Pacific" in node.command("alarm", "list", "-o", "json").stdout


def test_pi3_runs_a_node(tmp_path):
    program = emulated("aarch64", "cortex-a53", "/usr/bin/python3", "-m", "appliance", root=ROOTS / "arm64")
    runs_beside_a_node_with_the_wheel(program, tmp_path)


SENSOR = """
import sys
from raftberry_grpc import Client
with Client(sys.argv[1], spool=None) as client:
    client.write("pump", {"bar": 3.1})
    assert client.flush(timeout_s=120)
"""
WRITER = """
import sys
from raftberry_client import Writer
with Writer([sys.argv[1]], spool=None) as writer:
    writer.write("pump", {"bar": 3.1})
    assert writer.flush(timeout_s=120)
"""
PACKAGED = "usr/lib/python3-grpcio-raftberry"


def unpack(package, root):
    subprocess.run(["dpkg-deb", "--extract", ROOT / "dist" / package, root], check=True)


def with_sdk(name):
    root = ROOTS / name
    shutil.rmtree(root / PACKAGED, ignore_errors=True)
    unpack(f"python3-raftberry_{__version__}_all.deb", root)
    return root


def add_grpcio(root):
    unpack(f"python3-grpcio-raftberry_{__version__}_armhf.deb", root)


def run_sensor(processor, root, program, address):
    command = emulated("arm", processor, "/usr/bin/python3", "-I", "-c", program, address, root=root).command
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("release", ["bookworm", "trixie"])
def test_pi2_with_32_bits_runs_a_sensor(release, tmp_path):
    root = with_sdk(f"armhf-{release}")
    with Node("pi", tmp_path / "pi") as node:
        node.serve()
        if release == "trixie":
            refused = run_sensor("cortex-a7", root, SENSOR, node.client_address)
            assert refused.returncode == 1, refused
            assert "apt install ./python3-grpcio-raftberry" in refused.stderr.splitlines()[-1]
        add_grpcio(root)
        done = run_sensor("cortex-a7", root, SENSOR, node.client_address)
        assert (done.returncode, done.stderr) == (0, "")
        assert node.row("latest", "pump")["value"] == 3.1


def test_zero_runs_both_clients_and_never_loads_the_build_for_armv7(tmp_path):
    # Debian's armhf needs ARMv7, unlike Raspberry Pi OS's. So armel stands in, and gets the package under its own ABI.
    root = with_sdk("armel-bookworm")
    add_grpcio(root)
    (root / PACKAGED / "cpython-311-arm-linux-gnueabi").symlink_to("cpython-313-arm-linux-gnueabihf")
    with Node("pi", tmp_path / "pi") as node:
        node.serve()
        for program, address in ((SENSOR, node.client_address), (WRITER, node.web_address)):
            done = run_sensor("arm1176", root, program, address)
            assert (done.returncode, done.stderr) == (0, "")
        assert [row["value"] for row in node.rows("query", "pump", "bar")] == [3.1, 3.1]


def test_zero_with_debian_13_is_sent_to_writer_although_it_has_the_package(tmp_path):
    root = with_sdk("armhf-trixie")
    add_grpcio(root)
    on_armv6 = "import platform; platform.machine = lambda: 'armv6l'"
    with Node("pi", tmp_path / "pi") as node:
        node.serve()
        refused = run_sensor("cortex-a7", root, on_armv6 + SENSOR, node.client_address)
        assert refused.returncode == 1, refused
        assert "import Writer" in refused.stderr.splitlines()[-1]
        assert run_sensor("cortex-a7", root, on_armv6 + WRITER, node.web_address).returncode == 0
        assert node.row("latest", "pump")["value"] == 3.1
