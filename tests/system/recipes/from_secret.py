"""The recipes of docs/run/provisioning.md. Each leaves one cluster from a secret, and needs no invite."""

from __future__ import annotations

from typing import Final

from tests.process.support.nodes import raftberry
from tests.system.house.house import PIS
from tests.system.house.machines import Machine, wait_until
from tests.system.recipes.house import DATA, FIVE_PIS
from tests.system.recipes.recipes import Recipes, status, voters

SECRET_RECIPES: Final = dict.fromkeys(
    (
        "restore_on_member",
        "restore_on_fresh_disk",
        "recover_one",
        "theft",
        "purge_and_reinstall",
        "grow_to_five",
    ),
    PIS,
)


class SecretRecipes(Recipes):
    _listed: tuple[str, ...] = PIS

    def _open(self, pi: Machine) -> None:
        """Make the Pi that has the history the first member."""
        self._make_secret("first.secret")
        self._restart_with_files(pi)
        self._await_problem(pi, "secret:")
        self._type(pi, "sudo raftberry backup before.backup")
        self._type(pi, "sudo raftberry restore before.backup")

    def arrange(self, names: tuple[str, ...]) -> None:
        for name in sorted(set(names) - set(voters(self._first))):
            pi = self._house.new_pi(name)
            self._restart_with_files(pi)
            self._type(pi, "sudo raftberry join pi-1")
        self._await_sensor()

    def check(self) -> int:
        count = super().check()
        members = voters(self._first)
        assert set(members) == set(self._listed) == {pi.name for pi in self._house.running}
        assert all(voters(pi) == members for pi in self._house.running), "there is a second cluster"
        wait_until("no problem of the members", lambda: "initial_members" not in status(self._first))
        return count

    def restore_on_member(self) -> None:
        self._back_up_and_stop()
        assert "supersedes" in self._restore()
        # One comes back by accident.
        self._pis["pi-2"].sh("systemctl", "start", "raftberry")
        self._await_problem(self._pis["pi-2"], "superseded")
        self._rejoin()

    def restore_on_fresh_disk(self) -> None:
        self._back_up_and_stop()
        self._house.cut_power("pi-1")
        self._restart_with_files(self._house.new_pi("pi-1"))
        assert "supersedes" not in self._restore()
        self._rejoin()

    def recover_one(self) -> None:
        for pi in self._house.pis[1:]:
            self._type(pi, "sudo systemctl stop raftberry")
        self._recover(self._first)
        self._rejoin()

    def theft(self) -> None:
        old_authority = self._first.authority_pem()
        self._back_up_and_stop()
        self._make_secret("second.secret")
        for pi in self._house.pis:
            self._write_files(pi)
        assert "its CA is new" in self._restore()
        assert self._first.authority_pem() != old_authority
        self._first.sh("raftberry", "token", "revoke", "sensor")
        self._token = self._first.token("sensor", "--write", "house/*")
        self._start_sensor("with-new-token")
        self._rejoin()

    def purge_and_reinstall(self) -> None:
        """Purge by the package's script. The program stays, and stores readings before the two files are back."""
        pi = self._pis["pi-3"]
        pi.sh("systemctl", "stop", "raftberry")
        pi.sh("sh", "/srv/raftberry/packaging/debian/raftberry.postrm", "purge")
        pi.sh("systemd-sysusers", "/srv/raftberry/packaging/systemd/raftberry.sysusers")
        pi.sh("systemctl", "start", "raftberry")
        # The import asks only if there are several series.
        for sensor in ("history/pump", "history/valve"):
            pi.sh("raftberry", "write", sensor, "level", "1")
            self._history_count += 1
        self._restart_with_files(pi)
        self._await_problem(pi, "--discard-data")
        self._join_and_import(pi)

    def grow_to_five(self) -> None:
        self._listed = FIVE_PIS
        for pi in self._house.pis:
            self._restart_with_files(pi)
            self._await_sensor()
        self._await_problem(self._first, "no member: pi-4, pi-5")
        self.arrange(FIVE_PIS)
        assert "nothing was changed" in self._type(self._pis["pi-5"], "sudo raftberry join pi-1")

    # steps -----------------------------------------------------------------------------------------------

    def _make_secret(self, name: str) -> None:
        self._secret = self._house.folder / name
        raftberry("secret", "create", str(self._secret))

    def _write_files(self, pi: Machine) -> None:
        pi.write("/etc/raftberry/cluster.secret", self._secret.read_text())
        pi.sh("chmod", "600", "/etc/raftberry/cluster.secret")
        members = ", ".join(f'{name} = "{name}.local:7441"' for name in self._listed)
        pi.write(
            "/etc/raftberry/conf.d/cluster.toml",
            f'[cluster]\nsecret_file = "/etc/raftberry/cluster.secret"\ninitial_members = {{ {members} }}\n',
        )

    def _restart_with_files(self, pi: Machine) -> None:
        self._write_files(pi)
        pi.sh("systemctl", "restart", "raftberry")

    def _back_up_and_stop(self) -> None:
        self._first.sh("raftberry", "backup", "/home/pi/monday.backup")
        self._await_sensor()
        for pi in self._house.pis:
            self._type(pi, "sudo systemctl stop raftberry")

    def _restore(self) -> str:
        said = self._type(self._first, "sudo raftberry restore monday.backup")
        self._type(self._first, "sudo systemctl start raftberry")
        return said

    def _rejoin(self) -> None:
        """Bring the two old members in. One of them has each reading that the old cluster acknowledged."""
        self._await_sensor()
        for pi in self._house.pis[1:]:
            self._join_and_import(pi)

    def _join_and_import(self, pi: Machine) -> None:
        self._type(pi, "sudo raftberry join pi-1 --discard-data")
        (folder,) = self._house.disks[pi.name].glob("discarded.*")
        self._type(pi, "sudo raftberry backup --data FOLDER old.backup", FOLDER=f"{DATA}/{folder.name}")
        self._type(pi, "sudo raftberry import old.backup")
