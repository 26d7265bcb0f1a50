"""Which libraries are refused on which processor. script/check machines tries that on emulated ones."""

import os
import platform
import signal
import subprocess
import sys

import pytest

from appliance.errors import ConfigurationError
from appliance.host.checkup import Harm, check_processor
from appliance.host.processor import libraries
from appliance.host.processor.guard import ImportGuard


def dies(_library):
    signal.raise_signal(signal.SIGILL)


def raises(error):
    def self_test(_library):
        raise error

    return self_test


@pytest.fixture
def machine(monkeypatch):
    def become(*, self_test, **missing):
        monkeypatch.setattr(libraries, "missing_instructions", lambda library: missing.get(library, []))
        monkeypatch.setattr(libraries, "_use", self_test)

    libraries.find_refusal.cache_clear()
    yield become
    libraries.find_refusal.cache_clear()


def test_a_library_that_dies_is_refused_with_the_instructions_and_a_remedy(machine):
    machine(self_test=dies, pcodec=["AVX2", "BMI2"])
    with pytest.raises(ConfigurationError, match=r"lacks AVX2, BMI2, .* pcodec .*Processors"):
        ImportGuard().find_spec("pcodec")
    assert ImportGuard().find_spec("numpy") is None
    finding = check_processor()
    assert (finding.harm, "AVX2" in finding.found) == (Harm.STOPS, True)


@pytest.mark.parametrize(
    "self_test", [dies, raises(RuntimeError("NumPy was built with baseline optimizations"))]
)
def test_no_new_build_is_advised_where_numpy_cannot_run(machine, self_test):
    machine(self_test=self_test, numpy=["SSE4.2"], pcodec=["AVX2"])
    found, advice = libraries.find_refusal("pcodec")
    assert "SSE4.2" in found
    assert "CPU type `host`" in advice
    # With that type, the owner would restart the machine only to meet the refusal of pcodec's wheel.
    assert "x86-64-v2" not in advice
    assert "script/" not in advice


@pytest.mark.parametrize(
    ("marker", "command"),
    [
        ("env/share/raftberry/version", "`sudo script/install`"),
        ("script/setup", "`packaging/scripts/pcodec install '{0}/my python' build/pcodec`"),
        ("env/pyvenv.cfg", "`packaging/scripts/pcodec install '{0}/my python' build/pcodec`"),
    ],
)
def test_the_advice_rebuilds_the_installation_that_was_refused(
    machine, monkeypatch, tmp_path, marker, command
):
    (tmp_path / marker).parent.mkdir(parents=True)
    (tmp_path / marker).touch()
    monkeypatch.setattr(sys, "prefix", str(tmp_path / "env"))
    monkeypatch.setattr(sys, "executable", str(tmp_path / "my python"))
    machine(self_test=dies, pcodec=["AVX2"])
    _, advice = libraries.find_refusal("pcodec")
    assert command.format(tmp_path) in advice
    assert "script/setup" not in advice


def test_a_clone_is_advised_its_own_setup(machine, monkeypatch, tmp_path):
    (tmp_path / "script").mkdir()
    (tmp_path / "script/setup").touch()
    monkeypatch.setattr(sys, "prefix", str(tmp_path / ".venv"))
    machine(self_test=dies, pcodec=["AVX2"])
    _, advice = libraries.find_refusal("pcodec")
    assert f"`{tmp_path}/script/setup`" in advice
    assert "sudo" not in advice


@pytest.mark.parametrize(
    "self_test",
    [
        libraries._use,
        raises(MemoryError()),
        raises(RuntimeError()),
        lambda _: signal.raise_signal(signal.SIGKILL),
    ],
)
def test_a_library_is_accepted_unless_its_self_test_meets_an_unknown_instruction(machine, self_test):
    machine(self_test=self_test, pcodec=["AVX2"])
    assert check_processor().harm is Harm.NONE


def test_a_processor_with_all_instructions_gets_no_self_test(machine):
    machine(self_test=dies)
    assert libraries.find_refusal("pcodec") is None


@pytest.mark.slow
def test_a_command_whose_libraries_pass_their_self_test_runs_once():
    hidden = {"GLIBC_TUNABLES": "glibc.cpu.hwcaps=-AVX2,-POPCNT"}
    command = [sys.executable, "-m", "appliance", "write", "--help"]
    assert subprocess.check_output(command, env=os.environ | hidden).count(b"Usage:") == 1


@pytest.mark.slow
def test_each_instruction_is_read_from_its_own_bit():
    if platform.machine() != "x86_64":
        assert libraries.missing_instructions("pcodec") == []
        return
    program = "from appliance.host.processor.libraries import *; print(*missing_instructions(sys.argv[1]))"
    for library, instructions in libraries.INSTRUCTIONS.items():
        for name in instructions:
            hidden = {"GLIBC_TUNABLES": f"glibc.cpu.hwcaps=-{name.replace('.', '_')}"}
            shown = subprocess.check_output([sys.executable, "-c", program, library], env=os.environ | hidden)
            assert set(shown.decode().split()) == {name, *libraries.missing_instructions(library)}
