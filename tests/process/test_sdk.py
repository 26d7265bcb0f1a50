"""The SDK against three secured nodes, with Debian's own gRPC and protobuf, and with those of this project."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftberry_grpc import Client
from tests.process.support.nodes import READY_TIMEOUT_S, ROOT, Cluster, wait_for
from tests.process.support.sensor_programs import PROGRAMS, WITH_TIMES

PYTHONS = {"debian": "/usr/bin/python3", "newest": sys.executable}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("sdk"), secured=True) as made:
        made.form()
        yield made


def environment(cluster: Cluster, sensor: str) -> dict[str, str]:
    rights = [f"--{right}={sensor}/*" for right in ("write", "read", "key-write", "key-read")]
    return {
        "PYTHONPATH": str(ROOT / "clients/python"),
        "RAFTBERRY_TOKEN": cluster.leader().token(sensor, *rights),
    }


@pytest.mark.parametrize("python", PYTHONS)
def test_each_call_needs_only_a_token_and_host_names(cluster: Cluster, python: str) -> None:
    nodes = [node.client_address.replace("127.0.0.1", "localhost") for node in cluster]
    command = [PYTHONS[python], ROOT / "tests/process/support/sdk_tour.py", python, *nodes]
    done = subprocess.run(
        command, env=environment(cluster, python), capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stdout) == (0, "done\n"), done.stderr


FORKING = """
import multiprocessing, sys
from raftberry_grpc import Client

def work():
    with Client(sys.argv[2]) as client:
        client.write(sys.argv[1], {"bar": 1})
        print(client.flush(120))

client = Client(sys.argv[2], timeout_s=120)
watch = client.watch_keys(sys.argv[1] + "/limit")
client.put(sys.argv[1] + "/limit", "4")
next(watch)
multiprocessing.get_context("fork").Process(target=work).start()
"""


@pytest.mark.parametrize("python", PYTHONS)
def test_a_worker_that_is_forked_during_a_watch_stores_or_is_told_to_spawn(
    cluster: Cluster, python: str
) -> None:
    sensor = f"forked-{python}"
    command = [PYTHONS[python], "-c", FORKING, sensor, cluster.leader().client_address]
    done = subprocess.run(
        command, env=environment(cluster, sensor), capture_output=True, text=True, check=False
    )
    assert done.stdout == "True\n" or (python == "debian" and 'get_context("spawn")' in done.stderr), (
        done.stderr
    )


def test_without_fork_handlers_a_forked_worker_is_told_to_spawn(cluster: Cluster) -> None:
    command = [sys.executable, "-c", FORKING, "unhandled", cluster.leader().client_address]
    settings = environment(cluster, "unhandled") | {"GRPC_ENABLE_FORK_SUPPORT": "0"}
    done = subprocess.run(command, env=settings, capture_output=True, text=True, check=False)
    assert 'get_context("spawn")' in done.stderr


WORKER = """
if not os.fork():
    with Client(sys.argv[2], timeout_s=120) as own:
        own.write(sys.argv[1], {"n": 1})
        print(own.flush(120), flush=True)
    os._exit(0)
os.wait()
"""
FORKING_AFTER_CLOSE = f"""
import contextlib, os, sys
from raftberry_grpc import Client, RaftberryError, forks

forks.SHUTDOWN_S_MAX = 120
with Client(sys.argv[2], timeout_s=120) as client:
    client.put(sys.argv[1] + "/limit", "4")
    with contextlib.suppress(RaftberryError):
        client.get(sys.argv[1] + "/missing")
{WORKER}
"""
FORKING_IN_A_POLL = f"""
import os, socket, sys
from raftberry_grpc import Client, discovery, forks

forks.CANCEL_S_MAX, discovery.POLL_S = 120, 0.1
silent = socket.create_server(("127.0.0.1", 0))
fetch = discovery._fetch

def fetch_from_a_silent_node(connection, request, haste):
    discovery._fetch = fetch
    connection.ready_channel("127.0.0.1:%d" % silent.getsockname()[1])

client = Client(sys.argv[2], timeout_s=120)
client.put(sys.argv[1] + "/limit", "4")
discovery._fetch = fetch_from_a_silent_node
accepted = silent.accept()
{WORKER}
client.write(sys.argv[1], dict(n=2))
assert client.flush(120)
"""


@pytest.mark.parametrize(
    ("python", "program", "settings"),
    [
        (sys.executable, FORKING_AFTER_CLOSE, {"GRPC_ENABLE_FORK_SUPPORT": "0"}),
        (PYTHONS["debian"], FORKING_IN_A_POLL, {}),
    ],
    ids=["closed", "polling"],
)
def test_the_forked_worker_of_an_idle_parent_stores(
    cluster: Cluster, request: pytest.FixtureRequest, python: str, program: str, settings: dict[str, str]
) -> None:
    sensor = request.node.callspec.id
    command = [python, "-c", program, sensor, cluster.leader().client_address]
    done = subprocess.run(
        command, env=environment(cluster, sensor) | settings, capture_output=True, text=True, check=False
    )
    # Debian 13's own build cannot fork while a client is connected.
    assert (done.returncode, done.stdout) == (0, "True\n") or "would hang for ever" in done.stderr, (
        done.stderr
    )


FORKING_ON_DEBIAN_13 = """
import sys, grpc
from raftberry_grpc import Client

def try_fork():
    try:
        sys.audit("os.fork")
        print("allowed")
    except RuntimeError:
        print("refused")

grpc.__version__, sys.version_info = "1.51.1", (3, 13)
with Client(sys.argv[1], timeout_s=120) as client:
    try_fork()
    client.put("guarded/limit", "4")
    try_fork()
try_fork()
"""


def test_a_fork_that_would_hang_is_refused_only_while_a_client_is_connected(cluster: Cluster) -> None:
    command = [sys.executable, "-c", FORKING_ON_DEBIAN_13, cluster.leader().client_address]
    done = subprocess.run(
        command, env=environment(cluster, "guarded"), capture_output=True, text=True, check=False
    )
    assert done.stdout.split() == ["allowed", "refused", "allowed"], done.stderr
    assert "sudo apt install ./python3-grpcio-raftberry_" in done.stderr


def test_each_reading_of_the_manuals_sensor_is_stored_once_with_its_time(
    cluster: Cluster, tmp_path: Path
) -> None:
    settings = environment(cluster, "greenhouse")
    leader = cluster.leader()
    order = [leader, *cluster.others(leader)]
    nodes = [node.client_address for node in order]
    stack = ExitStack()

    def start(python: str) -> subprocess.Popen[bytes]:
        (tmp_path / python).mkdir(exist_ok=True)
        with (tmp_path / python / "measured").open("a") as output:
            command = [PYTHONS[python], "-c", WITH_TIMES, PROGRAMS / "sensor.py", *nodes]
            sensor = stack.enter_context(
                subprocess.Popen(command, cwd=tmp_path / python, env=settings, stdout=output)
            )
        stack.callback(sensor.kill)
        return sensor

    def measured(python: str) -> set[tuple[int, float]]:
        lines = (tmp_path / python / "measured").read_text().split("\n")[:-1]
        return {(int(time_ns), float(value)) for time_ns, value in map(str.split, lines)}

    def measure_more() -> set[tuple[int, float]]:
        before = {python: measured(python) for python in PYTHONS}
        wait_for("readings", lambda: all(measured(python) > before[python] for python in PYTHONS))
        return set().union(*map(measured, PYTHONS))

    def stored() -> set[tuple[int, float]]:
        with Client(cluster.leader().socket, timeout_s=READY_TIMEOUT_S) as client:
            return {reading[2:] for reading in client.query("greenhouse")}

    def store_more() -> set[tuple[int, float]]:
        wanted = measure_more()
        wait_for("all readings so far to be stored", lambda: wanted <= stored())
        return wanted

    with stack:
        watch = stack.enter_context(Client(nodes, settings["RAFTBERRY_TOKEN"])).watch("greenhouse")
        sensors = [*map(start, PYTHONS)]
        store_more()
        watched = [next(watch)[2:]]

        leader.kill()
        store_more()
        leader.serve()

        # The sensors have moved to this node. Its connections stay open, and it says nothing.
        order[1].signal(signal.SIGSTOP)
        store_more()
        order[1].signal(signal.SIGCONT)

        for node in reversed(order):
            assert node.terminate() == 0
            node.serve()
        wanted = store_more()
        while not wanted <= set(watched):
            watched.append(next(watch)[2:])
        assert len(watched) == len(set(watched))

        cluster.kill_all()
        measure_more()
        for sensor in sensors:
            sensor.terminate()
        assert [sensor.wait() for sensor in sensors] == [-signal.SIGTERM] * 2
        sensors = [*map(start, PYTHONS)]
        measure_more()
        cluster.start()
        store_more()
        # Each SIGTERM may have come between a write and its line of output.
        assert len(stored() - measure_more()) <= len(sensors)
