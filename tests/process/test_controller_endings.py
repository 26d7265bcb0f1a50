"""A controller ends under each kind of lock in each way: no reading is lost, and its standby never runs beside it."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftberry_grpc import Client, LockTimeout
from tests.process.support.nodes import Command, Node, wait_for
from tests.process.support.pids import is_running, pids_in

CONTROLLER = """
import contextlib, fcntl, itertools, os, pathlib, signal, sys, time
from raftberry_grpc import Client

folder, node, name, ttl_s = pathlib.Path(sys.argv[1]), *sys.argv[2:]
signal.signal(signal.SIGINT, signal.default_int_handler)
with contextlib.suppress(KeyboardInterrupt), Client(node) as client, contextlib.ExitStack() as stack:
    is_locked = "RAFTBERRY_LOCK_REVISION" in os.environ
    lock = None if is_locked else stack.enter_context(client.lock("lock", ttl_s=int(ttl_s)))
    # This fails if another controller is still at work.
    fcntl.flock(stack.enter_context(open(folder / "valve", "w")), fcntl.LOCK_EX | fcntl.LOCK_NB)
    (folder / f"{name}.pid").write_text(str(os.getpid()))
    with open(folder / f"{name}.taken", "w", buffering=1) as taken:
        for number in itertools.takewhile(lambda _: not lock or lock.is_held, itertools.count()):
            client.write(name, {"number": number})
            taken.write(f"{number}\\n")
            time.sleep(0.05)
"""

WAYS = [
    "SIGTERM",
    "Ctrl-C",
    pytest.param("lost lock", marks=pytest.mark.long),
    pytest.param("SIGTERM at a hanging node", marks=pytest.mark.long),
]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("kind", ["client.lock", "kv lock"])
def test_a_controller_loses_no_reading_and_hands_over(
    node: Node, tmp_path: Path, kind: str, way: str
) -> None:
    is_hanging = way not in ("SIGTERM", "Ctrl-C")
    # With an hour to live, only a release lets the standby begin.
    ttl_s = 20 if is_hanging else 3_600
    (tmp_path / "control.py").write_text(CONTROLLER)

    def start(name: str) -> None:
        words = [sys.executable, str(tmp_path / "control.py"), str(tmp_path), node.socket, name, str(ttl_s)]
        if kind == "kv lock":
            options = "--ttl", f"{ttl_s}s", "-e", node.socket
            settings = {"STATE_DIRECTORY": os.environ["STATE_DIRECTORY"]}
            stack.enter_context(Command("kv", "lock", "lock", *options, "--", *words, settings=settings))
        else:
            stack.callback(stack.enter_context(subprocess.Popen(words)).kill)

    def taken(name: str) -> set[int]:
        return set(pids_in(tmp_path / f"{name}.taken"))

    with ExitStack() as stack:
        start("first")
        wait_for("the first readings", lambda: taken("first"))
        start("standby")
        (pid,) = pids_in(tmp_path / "first.pid")
        if is_hanging:
            node.signal(signal.SIGSTOP)
            stack.callback(node.signal, signal.SIGCONT)
        before = len(taken("first"))
        wait_for("further readings", lambda: len(taken("first")) > before + 5)
        if way != "lost lock":
            os.kill(pid, signal.SIGINT if way == "Ctrl-C" else signal.SIGTERM)
        wait_for("the end", lambda: not is_running(pid))
        node.signal(signal.SIGCONT)
        wait_for("the standby", lambda: taken("standby"))
        with Client(node.socket, spool=None, timeout_s=120) as reader:
            wait_for("all readings", lambda: taken("first") <= {one.value for one in reader.query("first")})


# Python handles a signal that comes just before its main thread begins to wait only when that wait ends. The tests send
# theirs at that very moment, so these programs have a timer, as a controller does.
TICK = """
import asyncio

def tick():
    asyncio.get_running_loop().call_later(0.05, tick)
"""

THREADED = """
import asyncio, os, signal, sys, threading, time
import raftberry_client
from raftberry_grpc import Client

node, style, ttl_s = sys.argv[1:]
raftberry_client.UNWIND_S = 3_600
signal.signal(signal.SIGINT, signal.default_int_handler)
client = Client(node)
say = lambda text: os.write(1, f"{text}\\n".encode())

def act(announce=say):
    announce("acting")
    os.read(0, 1)

async def control():
    tick()
    lock = await asyncio.to_thread(client.lock, "lock", ttl_s=int(ttl_s))
    loop = asyncio.get_running_loop()
    try:
        with lock:
            # Through the loop, or the signal might interrupt it while it starts a further thread.
            await asyncio.to_thread(act, lambda text: loop.call_soon_threadsafe(say, text))
    finally:
        say(lock.is_held)

if style == "asyncio":
    asyncio.run(control())
try:
    with client, client.lock("lock", ttl_s=int(ttl_s)) as lock:
        client.watch_keys("setpoint")
        client.write("pump", {"on": 1})
        client.flush()
        if style == "alone":
            say("acting")
        else:
            threading.Thread(target=act, daemon=style == "daemon").start()
        while True:
            time.sleep(0.05)
finally:
    say(lock.is_held)
    if style == "alone":
        os.read(0, 1)
"""


@pytest.fixture
def start_threaded(node: Node):
    def start(style: str, ttl_s: int = 3_600) -> subprocess.Popen[str]:
        words = [sys.executable, "-c", TICK + THREADED, node.socket, style, str(ttl_s)]
        pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
        program = stack.enter_context(subprocess.Popen(words, text=True, **pipes))
        stack.callback(program.kill)
        return program

    with ExitStack() as stack:
        yield start


def interrupt(program: subprocess.Popen[str], number: int) -> None:
    """Send a signal during an action, and wait until the `with` block is left."""
    assert program.stdout.readline() == "acting\n"
    program.send_signal(number)
    assert program.stdout.readline() == "False\n"


def is_free(node: Node) -> bool:
    with Client(node.socket, spool=None) as client:
        return not client.entries("lock")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.parametrize("style", ["alone", "thread", "asyncio", "daemon"])
def test_a_lock_stays_while_another_thread_may_act(
    node: Node, start_threaded, style: str, number: int
) -> None:
    program = start_threaded(style)
    interrupt(program, number)
    assert is_free(node) == (style == "alone")
    if style != "daemon":
        program.stdin.close()
    assert program.wait() == -number
    assert is_free(node) == (style != "daemon")


@pytest.mark.long
def test_a_thread_after_sigterm_has_the_lock_renewed_and_ends_with_it(node: Node, start_threaded) -> None:
    program = start_threaded("thread", ttl_s=20)
    interrupt(program, signal.SIGTERM)
    with Client(node.socket, spool=None) as client:
        revision = client.get("lock").revision
        wait_for("a renewal", lambda: client.get("lock").revision > revision)
        client.delete("lock")
    assert program.wait() == -signal.SIGTERM


STANDBY = """
import asyncio, os, signal, sys
import raftberry_client
from raftberry_grpc import Client

raftberry_client.UNWIND_S = 3_600
signal.signal(signal.SIGINT, signal.default_int_handler)

async def control():
    tick()
    client = Client(sys.argv[1])
    try:
        await asyncio.to_thread(client.lock, "lock", ttl_s=3_600)
    finally:
        print("cancelled", flush=True)
        if sys.argv[2] == "close":
            client.close()

asyncio.run(control())
"""


@pytest.mark.parametrize(
    ("number", "client_at_end"), [(signal.SIGTERM, "keep"), (signal.SIGINT, "keep"), (signal.SIGINT, "close")]
)
def test_a_stopped_standby_of_asyncio_leaves_no_lock(node: Node, number: int, client_at_end: str) -> None:
    words = [sys.executable, "-c", TICK + STANDBY, node.socket, client_at_end]
    with Client(node.socket, spool=None) as client, ExitStack() as stack:
        # An ordinary key makes the standby say that it waits.
        client.put("lock", "in the way")
        pipes = dict.fromkeys(("stdout", "stderr"), subprocess.PIPE)
        program = stack.enter_context(subprocess.Popen(words, text=True, **pipes))
        stack.callback(program.kill)
        assert any("waits: an ordinary key" in line for line in program.stderr)
        program.send_signal(number)
        assert program.stdout.readline() == "cancelled\n"
        if (number, client_at_end) != (signal.SIGINT, "keep"):
            program.wait()
        client.delete("lock")
        assert program.wait() == -number
    assert is_free(node)


def test_a_former_holder_sends_its_spool_while_it_stands_by(node: Node, tmp_path: Path) -> None:
    absent = f"unix:{tmp_path}/absent"
    with Client(absent) as former:
        former.write("pump", {"on": 1})
        former.close(0)
    with (
        Client(node.socket, spool=None) as holder,
        holder.lock("lock"),
        Client([node.socket, absent]) as standby,
    ):
        with pytest.raises(LockTimeout):
            standby.lock("lock", timeout_s=0)
        wait_for("the reading", lambda: list(holder.latest()))
