"""Types the commands of the README from its installation on. Run by script/check readme."""

import re
import shutil
import sys

from tests.process.support.nodes import ROOT
from tests.system.house.house import PIS, House


def typed(machine, command):
    output = "\n".join(machine.type(command))
    print(f"{machine.name} $ {command}\n{output}", flush=True)
    return output


def main(packages):
    text = (ROOT / "README.md").read_text("utf-8").partition("\n## Install it\n")[2]
    build, *installation, write, latest, invite, login = re.findall(r"(?m)^    (.*)", text)
    assert build == "sudo script/build-deb", "the packages were built by another command"
    with House("readme", PIS) as house:
        first, *others = house.boot(*PIS)
        for pi in house.pis:
            folder = pi.root / "home/pi/dist"
            shutil.copytree(ROOT / "dist/current", folder / "current", symlinks=True)
            (folder / "raftberry_0.1.0_riscv64.deb").write_text("left by another build")
            for package in packages:
                shutil.copy(package, folder)
            for command in installation:
                typed(pi, command)
        typed(first, write)
        assert re.search(r"pump +bar .*3\.1", typed(first, latest))
        join = re.search(r"sudo raftberry join \S+ rbj1_\S+", typed(first, invite))[0]
        for pi in others:
            typed(pi, join)
        assert "/#login=" in typed(first, login)
        house.cut_power(first.name)
        typed(others[0], write)
        assert [row["value"] for row in others[1].rows("query", "pump", "bar")] == [3.1, 3.1]


if __name__ == "__main__":
    main(sys.argv[1:])
