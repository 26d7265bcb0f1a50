"""SIGTERM spools the readings and unwinds the program, whatever its main thread does at that moment."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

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
