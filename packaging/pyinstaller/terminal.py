"""Checks that Ctrl-C at a terminal ends `raftberry watch` silently. Usage: terminal.py EXECUTABLE ENDPOINT"""

import os
import pty
import signal
import sys
import time

START_S = 10.0
END_S = 120.0

process, terminal = pty.fork()
if process == 0:
    # A build in the background of a script inherits an ignored SIGINT. Restore the default, as at a terminal.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    os.execv(sys.argv[1], [sys.argv[1], "watch", "*", "--endpoint", sys.argv[2]])
time.sleep(START_S)
os.write(terminal, b"\x03")
end = time.monotonic() + END_S
while time.monotonic() < end:
    found, status = os.waitpid(process, os.WNOHANG)
    if found:
        said = os.read(terminal, 4096).decode().strip()
        code = os.waitstatus_to_exitcode(status)
        # Accept death by SIGINT, or the status 130 by which a shell reports it.
        sys.exit(0 if code in (130, -2) and said == "^C" else f"terminal: status {code}, said {said!r}")
    time.sleep(0.1)
os.kill(process, 9)
sys.exit(f"terminal: Ctrl-C did not end it within {END_S} s")
