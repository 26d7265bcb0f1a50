"""When script/build has to work, and when it has to wait."""

import fcntl
import os
import shutil
import subprocess
from pathlib import Path

SCRIPTS = Path(__file__).parents[2] / "packaging/scripts"


def test_sources_and_settings_change_the_digest_and_leftovers_of_pip_do_not(tmp_path):
    def digest_with(name, settings="0.5.0"):
        file = tmp_path / "clients/python" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
        return subprocess.check_output([SCRIPTS / "digest", settings, "clients"], cwd=tmp_path)

    first = digest_with("client.py")
    for leftover in ("build/lib/client.py", "client.egg-info/PKG-INFO", "__pycache__/client.pyc"):
        assert digest_with(leftover) == first
    assert digest_with("client.py", "0.5.1") != first
    assert digest_with("other.py") != first


def test_a_build_waits_for_another(tmp_path):
    scripts = shutil.copytree(SCRIPTS, tmp_path / "packaging/scripts")
    other = os.open(scripts / "executable", os.O_RDONLY)
    fcntl.flock(other, fcntl.LOCK_EX)
    with subprocess.Popen([scripts / "executable"], stderr=subprocess.PIPE, text=True) as build:
        first_line = build.stderr.readline()
        os.close(other)
        assert first_line == "build: waiting for another build\n"
        # It goes on, and misses its sources.
        assert "pyproject.toml" in build.stderr.read()
