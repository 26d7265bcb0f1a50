"""The guardian of a program, behind the loader of the executable and on a machine that is suspended."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from itertools import islice
from types import SimpleNamespace

import pytest

from appliance.host.programs import guardian
from tests.process.support.nodes import wait_for
from tests.process.support.pids import is_running, pids_in

COMMAND = """
import os, sys, time
from appliance.host.programs.guardian import Guardian

folder, clock_gettime = sys.argv[1], time.clock_gettime
sys.frozen = True

def with_suspension(clock):
    return clock_gettime(clock) + 7_200 * (clock == time.CLOCK_BOOTTIME and os.path.exists(f"{folder}/resumed"))

time.clock_gettime = with_suspension
program = ["sh", "-c", 'echo $$ > "$0/program"; exec sleep 600', folder]
guardian = Guardian(program, os.environ, token_variable="TOKEN", grace_s=0, say=print)
guardian.allow(1, time.clock_gettime(time.CLOCK_BOOTTIME) + 3_600)
sys.exit(guardian.wait())
"""


@pytest.fixture
def loader(tmp_path):
    """A parent that waits for the command, as the first process of the executable does."""
    words = ["sh", "-c", '"$@"; exit $?', "loader", sys.executable, "-c", COMMAND, str(tmp_path)]
    with subprocess.Popen(words, start_new_session=True) as process:
        try:
            wait_for("the program", lambda: pids_in(tmp_path / "program"))
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.slow
def test_a_program_ends_when_the_loader_is_killed(loader, tmp_path):
    loader.kill()
    wait_for("the program's end", lambda: not is_running(*pids_in(tmp_path / "program")))


@pytest.mark.slow
def test_the_time_of_a_suspension_counts(loader, tmp_path):
    (tmp_path / "resumed").touch()
    wait_for("the command's end", lambda: loader.poll() is not None)
    assert loader.returncode == guardian.EXIT_TIME_IS_UP


def test_a_program_gets_no_second_ctrl_c_by_way_of_the_loader(monkeypatch):
    typed = SimpleNamespace(si_signo=signal.SIGINT, si_code=guardian._SI_KERNEL, si_pid=0)
    passed_on = SimpleNamespace(si_signo=signal.SIGINT, si_code=0, si_pid=7)
    arriving = iter([typed, passed_on, passed_on])
    monkeypatch.setattr(signal, "sigwaitinfo", lambda _: next(arriving))
    received = guardian._received({signal.SIGINT}, loader_pid=7, group_has_sigint=lambda: False)
    assert list(islice(received, 2)) == [(signal.SIGINT, True), (signal.SIGINT, False)]


COUNTING = (
    """
import os, sys, time
from appliance.host.programs.guardian import Guardian

program = """
    + repr("""
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT, signal.SIGTERM])
print("ready", flush=True)
while signal.sigwait([signal.SIGINT, signal.SIGTERM]) == signal.SIGINT:
    print("SIGINT", flush=True)
""")
    + """
guardian = Guardian([sys.executable, "-c", program], os.environ, token_variable="TOKEN", grace_s=0, say=print)
guardian.allow(1, time.clock_gettime(time.CLOCK_BOOTTIME) + 3_600)
sys.exit(guardian.wait())
"""
)


@pytest.mark.slow
@pytest.mark.parametrize("send", [os.kill, os.killpg])
def test_a_program_gets_sigint_once_without_a_terminal(send):
    with subprocess.Popen(
        [sys.executable, "-c", COUNTING],
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
    ) as command:
        assert command.stdout.readline() == "ready\n"
        # Two signals that arrive together would count as one.
        command.send_signal(signal.SIGSTOP if send is os.killpg else signal.SIGCONT)
        send(command.pid, signal.SIGINT)
        assert command.stdout.readline() == "SIGINT\n"
        command.send_signal(signal.SIGCONT)
        command.terminate()
        assert command.stdout.read() == ""


OF_ANOTHER_USER = """
import os, signal, sys, time
from appliance.host.programs.guardian import Guardian

def refuse(*_):
    raise PermissionError

os.kill = refuse
say = lambda text: os.write(1, text.encode() + os.linesep.encode())
program = ["sh", "-c", "echo $$; read line"]
guardian = Guardian(program, os.environ, token_variable="TOKEN", grace_s=3_600, say=say)
guardian.allow(1, time.clock_gettime(time.CLOCK_BOOTTIME) + 3_600)
guardian.allow(1, 0) if sys.argv[1] == "loss" else signal.raise_signal(signal.SIGTERM)
sys.exit(guardian.wait())
"""


@pytest.mark.parametrize(("cause", "outcome"), [("loss", "cannot be ended"), ("signal", "gets no SIGTERM")])
def test_a_process_of_another_user_is_named_while_it_still_runs(cause, outcome):
    command = [sys.executable, "-c", OF_ANOTHER_USER, cause]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        pid, said = sorted(process.stdout.readline() for _ in range(2))
        assert f"process {int(pid)} belongs to another user, so it {outcome}" in said
        assert is_running(int(pid))
        last_words = "the lock is no longer held. The program kept running without it, and has now ended\n"
        assert process.communicate("\n")[0] == (last_words if cause == "loss" else "")


BESIDE_A_STOPPED_PROCESS = """
import os, psutil, signal, subprocess, time
from appliance.host.programs.guardian import Guardian

stopped = subprocess.Popen(["sleep", "600"], stdout=subprocess.DEVNULL)
stopped.send_signal(signal.SIGSTOP)
os.waitpid(stopped.pid, os.WUNTRACED)
until_apart = 'while [ "$(cut -d" " -f5 /proc/$PPID/stat)" != $PPID ]; do sleep 0.01; done'
guardian = Guardian(["sh", "-c", until_apart], os.environ, token_variable="TOKEN", grace_s=0, say=print)
guardian.allow(1, time.clock_gettime(time.CLOCK_BOOTTIME) + 3_600)
os.waitpid(guardian._pid, 0)
print(psutil.Process(stopped.pid).status())
stopped.kill()
"""


def test_the_end_of_a_program_hangs_up_no_group_that_has_a_stopped_process() -> None:
    # A job of cron or systemd is such a group: no parent of its members is elsewhere in its session.
    command = [sys.executable, "-c", BESIDE_A_STOPPED_PROCESS]
    done = subprocess.run(command, start_new_session=True, capture_output=True, text=True, check=True)
    assert done.stdout == "stopped\n"
