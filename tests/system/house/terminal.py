"""Types a command at a terminal of a machine, and answers its questions."""

from __future__ import annotations

import os
import select
import shlex
import subprocess
from collections.abc import Mapping
from typing import Final

from tests.system.house.machines import Machine

SILENCE_S_MAX: Final = 600


def type_at_terminal(pi: Machine, line: str, answers: Mapping[str, str] | None = None) -> str:
    """Return the output of a command, which must succeed. `answers` has the ends of its questions, in order."""
    questions = list((answers or {}).items())
    at_terminal = f"TERM=dumb script --quiet --return --command {shlex.quote(line)} /dev/null"
    command = pi.inside("su", "-", "pi", "-c", at_terminal)
    output = b""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as terminal:
        assert terminal.stdin is not None
        assert terminal.stdout is not None
        try:
            while select.select([terminal.stdout], [], [], SILENCE_S_MAX)[0]:
                if not (more := os.read(terminal.stdout.fileno(), 4_096)):
                    terminal.wait()
                    break
                output += more
                if questions and output.endswith(questions[0][0].encode()):
                    terminal.stdin.write(f"{questions.pop(0)[1]}\n".encode())
                else:
                    assert not output.lower().endswith(b"[y/n]: "), f"another question: {output.decode()}"
        finally:
            terminal.kill()
    text = output.decode().replace("\r", "")
    assert terminal.returncode == 0, f"{line}: status {terminal.returncode}\n{text}"
    assert not questions, f"{line} did not ask {questions[0][0]!r}\n{text}"
    return text
