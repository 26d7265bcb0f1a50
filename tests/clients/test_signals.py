"""SIGTERM spools the readings and unwinds the program, whatever its main thread does at that moment."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest

import raftberry_client as base

PACKAGE = Path(__file__).resolve().parents[2] / "clients" / "python"
HANG_S = 120

SET_UP = """
import logging, signal, sys, threading, raftberry_client as base

class Down(base.Transport):
    size_of = staticmethod(base.packed_size)
    def send(self, request): raise base.Unreachable("down")
    def close(self): pass

def start(spool, on_report=None):
    outbox = base.Outbox(sys, Down(), spool, base.Reports(base.log, on_report))
    close = outbox.close
    outbox.close = lambda _: close(0)
    return outbox

READING = [((base.series_of("door", "open"), base.FLOAT), 1.0)]
"""

IN_A_REPORT_OF_FULL_MEMORY = """
lock = threading.Lock()
def on_report(text, *_):
    with lock:
        if "memory is full" in text:
            signal.raise_signal(signal.SIGTERM)
            print("reached", flush=True)

base.MEMORY_BYTES_MAX, base.COLUMN_BYTES = 4_000, 500
outbox = start(None, on_report)
while True:
    outbox.take(READING)
"""

IN_THE_LOG_WHILE_A_THREAD_WARNS = """
handler, is_logging = logging.StreamHandler(), threading.Event()
handler.addFilter(lambda _: is_logging.set() or True)
base.log.addHandler(handler)
outbox = start(base.open_shared(sys.argv[1]))
with handler.lock:
    {}
    is_logging.wait()
    print("reached", flush=True)
    signal.raise_signal(signal.SIGTERM)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "moment",
    [
        IN_A_REPORT_OF_FULL_MEMORY,
        IN_THE_LOG_WHILE_A_THREAD_WARNS.format("outbox.backlog.spool.problem = 'the disk is full'"),
        IN_THE_LOG_WHILE_A_THREAD_WARNS.format("base.CLOCK_SET_NS = 2**63; outbox.take(READING)"),
    ],
    ids=["memory", "spool", "clock"],
)
def test_a_signal_ends_a_program_that_holds_a_lock(tmp_path, moment):
    command = [sys.executable, "-c", SET_UP + moment, tmp_path / "spool"]
    done = subprocess.run(command, cwd=PACKAGE, check=False, capture_output=True, text=True, timeout=HANG_S)
    assert (done.returncode, done.stdout) == (-signal.SIGTERM, "reached\n"), done.stderr


HANGING = """
import atexit, os, signal, sys, threading, time, raftberry_client as base

base.SPOOL_AFTER_S = base.OVERDUE_S = base.UNWIND_S = 3_600
base.SEND_AFTER_SIGNAL_S = 0

class Hanging(base.Transport):
    size_of = staticmethod(base.packed_size)
    def send(self, request): time.sleep(3_600)
    def close(self): pass

outbox = base.Outbox(sys, Hanging(), base.open_shared(sys.argv[1]), base.Reports(base.log))
write = lambda: outbox.take([((base.series_of("door", "open"), base.FLOAT), 1.0)])
terminate = lambda: signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)

def when(test, act):
    def run():
        while not test():
            time.sleep(0.01)
        act()
    threading.Thread(target=run, daemon=True).start()

def kill_once_spooled(count):
    when(lambda: base.count_if_unlocked(sys.argv[1]) == count, lambda: os.kill(os.getpid(), signal.SIGKILL))

write()
"""

ENDINGS = {
    "clean-up": (
        """
        atexit.register(print, "atexit")
        try:
            signal.raise_signal(signal.SIGTERM)
        finally:
            signal.raise_signal(signal.SIGTERM)
            write()
            print("finally")
        """,
        (-signal.SIGTERM, "finally\natexit\n", 2),
    ),
    "slow clean-up": (
        """
        kill_once_spooled(2)
        try:
            signal.raise_signal(signal.SIGTERM)
        finally:
            write()
            time.sleep(3_600)
        """,
        (-signal.SIGKILL, "", 2),
    ),
    "bare except": (
        """
        base.UNWIND_S = 0
        try:
            signal.raise_signal(signal.SIGTERM)
        except:
            while True: time.sleep(0.01)
        """,
        (-signal.SIGTERM, "", 1),
    ),
    "a thread goes on": (
        """
        base.UNWIND_S = 0
        threading.Thread(target=time.sleep, args=[3_600]).start()
        signal.raise_signal(signal.SIGTERM)
        """,
        (-signal.SIGTERM, "", 1),
    ),
    "only a thread is left": (
        """
        threading.Thread(target=time.sleep, args=[3_600]).start()
        when(lambda: outbox.backlog.batch and not threading.main_thread().is_alive(), terminate)
        """,
        (-signal.SIGTERM, "", 1),
    ),
    "within close": (
        """
        kill_once_spooled(1)
        when(lambda: outbox.delivery.state is base.DeliveryState.FINISHING, terminate)
        outbox.close(3_600)
        """,
        (-signal.SIGKILL, "", 1),
    ),
    "own handler": (
        """
        kill_once_spooled(1)
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        try:
            signal.raise_signal(signal.SIGTERM)
        finally:
            outbox.close(3_600)
        """,
        (-signal.SIGKILL, "", 1),
    ),
    "helper that is just being forked": (
        """
        base.Outbox(sys, Hanging(), None, outbox.reports)
        base.Outbox.disown = lambda _: signal.raise_signal(signal.SIGTERM)
        if not (child := os.fork()):
            os._exit(0)
        print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
        outbox.close(0)
        """,
        (0, "-15\n", 1),
    ),
    "worker with a client": (
        """
        import multiprocessing
        def work():
            global outbox
            outbox = base.Outbox(sys, Hanging(), base.open_shared(sys.argv[1]), base.Reports(base.log))
            write()
            signal.raise_signal(signal.SIGTERM)
        outbox.close(0)
        (worker := multiprocessing.get_context("fork").Process(target=work)).start()
        worker.join()
        print(worker.exitcode)
        """,
        (0, "-15\n", 2),
    ),
    "forked helper": (
        """
        try:
            if not (child := os.fork()):
                signal.raise_signal(signal.SIGTERM)
            print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
        finally:
            print("finally", flush=True)
            outbox.close(0)
        """,
        (0, "-15\nfinally\n", 1),
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("ending", ENDINGS)
def test_a_signal_spools_first_and_ends_each_kind_of_program(tmp_path, ending):
    program, expected = ENDINGS[ending]
    # From 3.12 on, Python itself warns of a fork beside threads.
    python = [sys.executable, "-W", "ignore:This process:DeprecationWarning"]
    command = [*python, "-c", f"{HANGING}if True:{program}", tmp_path / "spool"]
    done = subprocess.run(command, cwd=PACKAGE, check=False, capture_output=True, text=True, timeout=HANG_S)
    assert (done.returncode, done.stdout, base.count_if_unlocked(tmp_path / "spool")) == expected, done.stderr
    assert done.stderr == ""


IMPORTS = {
    "a client in a thread": (
        """
        import raftberry_grpc
        def work():
            global client
            client = raftberry_grpc.Client("unix:/dev/null/none", spool=sys.argv[1])
            client.write("door", {"open": 1})
        (thread := threading.Thread(target=work)).start()
        thread.join()
        try:
            signal.raise_signal(signal.SIGTERM)
        finally:
            print("finally")
        """,
        (-signal.SIGTERM, "finally\n", 1),
    ),
    "a host that passes the signal on": (
        """
        from raftberry_grpc import Client
        earlier = signal.signal(signal.SIGTERM, lambda *_: None)
        client = Client("unix:/dev/null/none", spool=sys.argv[1])
        client.write("door", {"open": 1})
        signal.signal(signal.SIGTERM, earlier)
        signal.raise_signal(signal.SIGTERM)
        """,
        (-signal.SIGTERM, "", 1),
    ),
    "no client": (
        """
        import raftberry_client
        try:
            signal.raise_signal(signal.SIGTERM)
        finally:
            print("finally", flush=True)
        """,
        (-signal.SIGTERM, "", None),
    ),
    "no client, and a call in C that does not return": (
        """
        import ctypes, os, raftberry_grpc, sqlite3
        database = sqlite3.connect(":memory:")
        # The query sends the signal itself, and no Python code runs before it ends the process with status 3.
        library = ctypes.CDLL(None)
        database.create_function("kill", 2, library.kill)
        database.create_function("quit", 1, os._exit)
        database.execute("select quit(3 + kill(?, ?))", (os.getpid(), int(signal.SIGTERM)))
        """,
        (-signal.SIGTERM, "", None),
    ),
    "a signal that is ignored after the import, and a client in a thread": (
        """
        import raftberry_client
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        make = lambda: raftberry_client.Writer("http://127.0.0.1:1", spool=None)
        (thread := threading.Thread(target=make)).start()
        thread.join()
        ignored = next(line for line in open("/proc/self/status") if line.startswith("SigIgn"))
        print(int(ignored.split()[1], 16) >> signal.SIGHUP - 1 & 1)
        """,
        (0, "1\n", None),
    ),
    "a handler in C, and a client in a thread": (
        """
        import faulthandler, os
        faulthandler.register(signal.SIGHUP, open(os.devnull, "w"))
        import raftberry_client
        faulthandler.register(signal.SIGTERM, open(os.devnull, "w"))
        make = lambda: globals().update(writer=raftberry_client.Writer("http://127.0.0.1:1", spool=None))
        (thread := threading.Thread(target=make)).start()
        thread.join()
        signal.raise_signal(signal.SIGHUP)
        signal.raise_signal(signal.SIGTERM)
        """,
        (0, "", None),
    ),
    "a Python without ctypes": (
        """
        sys.modules["ctypes"] = None
        import raftberry_client
        print(signal.getsignal(signal.SIGTERM).name)
        writer = raftberry_client.Writer("http://127.0.0.1:1", spool=sys.argv[1])
        writer.write("door", {"open": 1})
        signal.raise_signal(signal.SIGTERM)
        """,
        (-signal.SIGTERM, "SIG_DFL\n", 1),
    ),
    "own handlers": (
        """
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, lambda *_: print("own"))
        import raftberry_client
        signal.raise_signal(signal.SIGHUP)
        signal.raise_signal(signal.SIGTERM)
        """,
        (0, "own\n", None),
    ),
    "an import in a thread": (
        """
        (thread := threading.Thread(target=__import__, args=["raftberry_grpc"])).start()
        thread.join()
        print("raftberry_grpc" in sys.modules, signal.getsignal(signal.SIGTERM).name)
        """,
        (0, "True SIG_DFL\n", None),
    ),
    "our own commands": (
        """
        import appliance.errors
        print("raftberry_client" in sys.modules)
        import raftberry_client
        print(signal.getsignal(signal.SIGTERM).name)
        """,
        (0, "False\nSIG_DFL\n", None),
    ),
    "a spawned worker of a pool": (
        """
        import multiprocessing, raftberry_client
        if __name__ == "__main__":
            with multiprocessing.get_context("spawn").Pool(1) as pool:
                print(pool.apply(signal.getsignal, [signal.SIGTERM]).name)
        """,
        (0, "SIG_DFL\n", None),
    ),
}


def run_program(tmp_path, program, *arguments):
    (tmp_path / "program.py").write_text(f"import signal, sys, threading\nif True:{program}")
    command = [sys.executable, tmp_path / "program.py", *arguments]
    environment = os.environ | {"PYTHONPATH": f"{PACKAGE}:{PACKAGE.parents[1]}"}
    return subprocess.run(
        command, env=environment, check=False, capture_output=True, text=True, timeout=HANG_S
    )


@pytest.mark.slow
@pytest.mark.parametrize("case", IMPORTS)
def test_the_import_installs_the_handler_only_for_a_program_that_has_none(tmp_path, case):
    (program, expected), spool = IMPORTS[case], tmp_path / "spool"
    done = run_program(tmp_path, program, spool)
    spooled = base.count_if_unlocked(spool) if spool.exists() else None
    assert (done.returncode, done.stdout, spooled) == expected, done.stderr


CONTROLLER = """
        import time, raftberry_client as base
        from raftberry_grpc import Client, interruptions, locks
        base.UNWIND_S = locks.CALL_TIMEOUT_S = 3_600
        interruptions.RELEASE_AFTER_SIGNAL_S = 0.5
        client = Client(sys.argv[1], spool=None, timeout_s=3_600)
        try:
            with client.lock("heater", ttl_s=3_600), client.lock("pump", ttl_s=3_600):
                print("held", flush=True)
                sys.stdin.readline()
                signal.raise_signal(signal.SIGTERM)
        finally:
            print("finally")
"""


@pytest.mark.slow
def test_after_a_signal_a_cluster_that_hangs_keeps_no_finally_from_running(node):
    command = [sys.executable, "-c", f"import signal, sys\nif True:{CONTROLLER}", node.address]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    may_go_on = threading.Event()
    with subprocess.Popen(command, cwd=PACKAGE, text=True, **pipes) as program:
        try:
            assert program.stdout.readline() == "held\n"
            # The node's loop stands still from here on.
            node.run(lambda: asyncio.get_running_loop().call_soon(may_go_on.wait))
            out, _ = program.communicate("\n", timeout=HANG_S)
        finally:
            may_go_on.set()
            program.kill()
    assert (program.returncode, out) == (-signal.SIGTERM, "finally\n")


def test_after_a_signal_closing_leaves_the_program_half_of_its_time(monkeypatch):
    timeouts_s, left_s = [], [4.5, 2.0, 0.1, -0.1]
    outbox = base.Outbox.__new__(base.Outbox)
    outbox.backlog, outbox._transport = Mock(spool=None), Mock()
    outbox.delivery = Mock(is_held=False, flush=timeouts_s.append)
    monkeypatch.setattr(base, "hooks", Mock(is_signalled=True, seconds_left=Mock(side_effect=left_s)))
    for _ in left_s:
        outbox._send_rest(10.0)
    assert timeouts_s == [2.0, 1.0, 0.5, 2.0]
