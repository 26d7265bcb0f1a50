"""The program under the lock. It notes its life in FOLDER/events, and puts its token into a key, fenced."""

import fcntl
import os
import signal
import sys
import threading
import time

REVISION = int(os.environ["RAFTBERRY_LOCK_REVISION"])
EVENTS = os.open(f"{sys.argv[1]}/events", os.O_WRONLY | os.O_APPEND | os.O_CREAT)


def note(kind: str) -> None:
    os.write(EVENTS, f"{kind} {REVISION} {os.getpid()} {time.monotonic()}\n".encode())


def beat() -> None:
    while True:
        time.sleep(0.02)
        note("alive")


def main() -> None:
    # The worst program: only SIGKILL ends it, unless it is asked to leave.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    signal.signal(signal.SIGUSR1, lambda *_: os._exit(0))
    try:
        # The kernel holds this for exactly as long as the process lives.
        fcntl.flock(EVENTS, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        note("overlap")
    note("start")
    threading.Thread(target=beat, daemon=True).start()
    import raftberry_grpc  # noqa: PLC0415 - loading gRPC is no time without a holder

    client = raftberry_grpc.Client(spool=None)
    while True:
        try:
            client.transact(if_create_revisions={"lock": REVISION}, put={"valve": str(REVISION)})
            note("stored")
        except raftberry_grpc.ConditionFailed:
            note("fenced")
        except raftberry_grpc.RaftberryError:
            note("failed")
        time.sleep(0.5)


if __name__ == "__main__":
    main()
