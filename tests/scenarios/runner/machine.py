"""A Pi in memory: the whole of `raftberry serve` in this thread, with its data directory in RAM.

Only what surrounds the product is replaced: clocks, threads, sockets, random numbers and the machine's vital signs.
This is the one module of the scenarios that knows how a node is put together.
"""

import asyncio
import faulthandler
import gc
import os
import random
import shutil
import signal
import socket
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, chdir, contextmanager
from datetime import datetime
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

from pysyncobj import syncobj

from appliance.alarms.notify import sender
from appliance.alarms.notify.http_post import HttpPost, Withheld
from appliance.config.load import load
from appliance.consensus.election import ALONE_TIMEOUT_NS_MAX
from appliance.daemon.assembly import end_process
from appliance.daemon.serve import serve
from appliance.host import daemon_threads, filesystem, journald, kernel, machine_id, memory, resources
from appliance.host.http.client import Answer
from appliance.limits import GIB, MIB
from appliance.model import Resources
from appliance.node.runtime import wake_all_jobs
from appliance.node.workers import ThreadWorkers
from appliance.replication.upkeep.loop_wait import LoopWait
from appliance.times.nanoseconds import SECOND_NS
from tests.scenarios.runner.local_grpc import LocalGrpc
from tests.scenarios.runner.local_sockets import LocalSocket, resolve_locally
from tests.scenarios.runner.replacing import replaced
from tests.scenarios.runner.virtual_time import InlineWorkers, VirtualClock, VirtualLoop, run_at_once

START_NS = int(datetime.fromisoformat("2026-01-31T12:00:00Z").timestamp()) * SECOND_NS

CLIENT_ADDRESS = "127.0.0.1:7440"
LOCAL_SOCKET = "unix:raftberry.sock"
WEB_PORT = 7442
BROKER_PORT = 1883

STEP_NS = 5 * SECOND_NS
"""The steps in which time passes. The node takes 10 s without a turn of its loop for an outage."""

LIVED_NS = 3_000_000

TAIL_NS = 2 * SECOND_NS
TAIL_STEP_NS = SECOND_NS // 4
"""Each span of time ends in small steps. Just after a large one, the broker dates messages back as after a hang."""

SETTLE_S = 0.02
"""The virtual time in which the node finishes what an event has begun, with its timers of some milliseconds."""

_ENVIRONMENT = {
    "TZ": "UTC",
    "COLUMNS": "120",
    "LC_ALL": "C.UTF-8",
    "RAFTBERRY_ENDPOINTS": LOCAL_SOCKET,
    "RAFTBERRY_STORAGE__DATA": "data",
    "RAFTBERRY_CLIENT__SOCKET": LOCAL_SOCKET.removeprefix("unix:"),
    "RAFTBERRY_WIRED__EVERY": "0",
}


class Machine:
    def __init__(self, folder):
        self.folder = folder
        self.clock = VirtualClock(START_NS)
        self.loop = VirtualLoop(self.clock)
        self.grpc = LocalGrpc(self.loop)
        self.is_clock_synchronized = True
        self.disk_free_bytes = 28 * GIB
        self.receiver_status = 200
        self.posts = []
        """The URL and body of each request to an alarm target."""

        self._node = None
        self._crashes = []

    @property
    def is_running(self):
        return self._node is not None

    def start(self):
        """Start the node with the configuration in the environment, and wait until it serves."""
        config = load(path=Path(os.devnull), environment=os.environ, flags={})
        self._node = self.loop.create_task(serve(config))
        self.settle()
        election_ns = min(config.cluster.election_timeout_max_ns, ALONE_TIMEOUT_NS_MAX)
        # One more second is ample to raise the feature level of a new cluster.
        self.loop.sleep(election_ns / SECOND_NS + 1)

    def stop(self):
        self.loop.call_soon(self.loop.signal_handlers[signal.SIGTERM])
        node, self._node = self._node, None
        self.loop.wait(node)
        # These would end with the process.
        for task in asyncio.all_tasks(self.loop):
            task.cancel()
        self.settle()

    def kill(self):
        """End the node as `kill -9` does: the disk stays as it is now, and no further message leaves."""
        data, image = self.folder / "data", self.folder / "image"
        shutil.copytree(data, image)
        count = len(self.posts)
        self.stop()
        del self.posts[count:]
        shutil.rmtree(data)
        image.rename(data)

    def settle(self):
        """Let the node finish its work. Raises the error that would have ended its process."""
        self.loop.sleep(SETTLE_S)
        if self._crashes:
            raise self._crashes.pop()
        if self._node is not None and self._node.done():
            node, self._node = self._node, None
            node.result()

    def pass_time(self, duration_ns, step_ns=STEP_NS):
        end_ns = self.clock.wall_ns + duration_ns
        while (left_ns := end_ns - self.clock.wall_ns) > 0:
            coarse_ns = left_ns - TAIL_NS
            self._step(min(step_ns, coarse_ns) if coarse_ns > 0 else min(TAIL_STEP_NS, left_ns))

    def _step(self, duration_ns):
        """Jump, but live through the last moment: an overdue timer of the node may only set the next one."""
        lived_ns = min(duration_ns, LIVED_NS)
        self.clock.advance(duration_ns)
        self.clock.monotonic_ns -= lived_ns
        self.loop.sleep(lived_ns / SECOND_NS)

    def _post(self, url, body, *, may_send, **_):
        if not may_send():
            raise Withheld
        self.posts.append((url, body))
        return Answer(self.receiver_status, {})

    def _disk(self, _path):
        block_count, free_count = 32 * GIB // 4096, self.disk_free_bytes // 4096
        return os.statvfs_result((4096, 4096, block_count, free_count, free_count, 0, 0, 0, 0, 255))

    def surroundings(self):
        """Return the contexts in which the product meets this machine in the place of the real one."""
        clock = self.clock
        seeded = random.Random(0)

        def nothing(*_, **__):
            pass

        def steady_resources(data):
            disk = self._disk(data)
            return Resources(
                memory_bytes=64 * MIB,
                written_bytes=0,
                disk_free_bytes=disk.f_bavail * disk.f_frsize,
                disk_size_bytes=disk.f_blocks * disk.f_frsize,
                cpu_seconds=1.0,
                load_1m=kernel.load_1m(),
                clock_synchronized=self.is_clock_synchronized,
            )

        def inline_thread(target, **_):
            return SimpleNamespace(start=partial(self.loop.call_soon, target))

        stand_ins = {
            time.time_ns: lambda: clock.wall_ns,
            time.time: lambda: clock.wall_ns / SECOND_NS,
            time.monotonic_ns: lambda: clock.monotonic_ns,
            time.monotonic: lambda: clock.monotonic_ns / SECOND_NS,
            time.sleep: self.loop.sleep,
            # A missed wake-up must show.
            wake_all_jobs: lambda _scheduler: asyncio.sleep(0),
            ThreadWorkers: InlineWorkers,
            daemon_threads.start_in_daemon_thread: lambda call, **_: run_at_once(None, call),
            end_process: self._crashes.append,
            kernel.is_clock_synchronized: lambda: self.is_clock_synchronized,
            kernel.load_1m: lambda: 0.1,
            kernel.is_voltage_low: nothing,
            resources.read_resources: steady_resources,
            resources.card_life_used_percent: nothing,
            filesystem.mount_of: lambda *_: filesystem.Mount(Path("/"), "ext4", "", "", ""),
            filesystem.memory_below: lambda _path: "",
            machine_id.host_name: lambda: "pi-1",
            # Loading the system's certificates takes longer than a whole scenario.
            sender.trusted_authorities: nothing,
            # These would change the process of the tests.
            journald.configure_logging: nothing,
            faulthandler.enable: nothing,
            gc.freeze: nothing,
            sys.setswitchinterval: nothing,
            memory.bound_memory: nothing,
            memory.freeze_heap: nothing,
            memory.give_back: nothing,
        }
        return [
            replaced(stand_ins),
            *self.grpc.patches(),
            patch.multiple(socket, socket=LocalSocket, getaddrinfo=resolve_locally),
            patch.multiple(os, urandom=seeded.randbytes, statvfs=self._disk),
            patch.object(random, "_urandom", seeded.randbytes),
            patch.multiple(syncobj, monotonicTime=stand_ins[time.monotonic], random=seeded),
            patch.object(ThreadPoolExecutor, "submit", run_at_once),
            patch.object(sender, "threading", SimpleNamespace(Thread=inline_thread)),
            patch.object(HttpPost, "send", self._post),
            # The clock moves in steps, which would look like a loop that waits for its processor.
            patch.object(LoopWait, "_step", nothing),
        ]


@contextmanager
def machine_in_memory():
    """Yield a machine whose node is not yet started. Its folder is the working directory."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        stack.enter_context(chdir(folder))
        stack.callback(time.tzset)
        environment = {**_ENVIRONMENT, "PATH": os.environ["PATH"], "HOME": str(folder)}
        stack.enter_context(patch.dict(os.environ, environment, clear=True))
        time.tzset()
        machine = Machine(folder)
        stack.callback(machine.loop.close)
        for context in machine.surroundings():
            stack.enter_context(context)
        try:
            yield machine
        finally:
            if machine.is_running:
                machine.stop()
