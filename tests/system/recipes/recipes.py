"""Each recipe: the trouble, and what the owner types. It leaves pi-1 as a voter of a cluster that has all readings."""

from __future__ import annotations

import re
from typing import Final

from tests.system.commands import run
from tests.system.house.house import PIS, program
from tests.system.house.machines import Machine, wait_until
from tests.system.recipes.house import DATA, NAS, DiskHouse
from tests.system.recipes.manual import Manual
from tests.system.recipes.off_site import OffSite

ALONE: Final = ("pi-1",)
WITH_REPLICA: Final = ("pi-1", NAS)
RECIPES: Final = {
    "backups": ALONE,
    "data_elsewhere": ALONE,
    "only_pi_damaged": ALONE,
    "only_board_dies": ALONE,
    "new_card_with_old_ca": ALONE,
    "old_image": WITH_REPLICA,
    "first_of_two_dies": WITH_REPLICA,
    "cards_in_new_boards": PIS,
    "card_dies": PIS,
    "store_given_up": PIS,
    "diverged": PIS,
    "several_damaged": PIS,
    "two_clusters": PIS,
    "recovery_undone": PIS,
    "two_of_three_die": PIS,
    "everything_gone": ALONE,
}
"""The methods of Recipes in their order, with the members that each begins with."""


class Recipes:
    def __init__(self, house: DiskHouse, manual: Manual, megabytes: int) -> None:
        """Install pi-1, fill its store, and start the sensor."""
        self._house, self._pis, self._manual, self._type = house, house.machines, manual, manual.type
        pi = house.new_pi("pi-1")
        self._history_count = int(run(*program("pi-1", "history", str(megabytes))))
        self._open(pi)
        pi.sh("systemctl", "restart", "raftberry")
        size_mb = house.store_of("pi-1").stat().st_size / 1e6
        print(f"the store has {size_mb:.0f} MB", flush=True)
        assert size_mb >= megabytes
        self._token = pi.token("sensor", "--write", "house/*")
        self._start_sensor("sensor")

    def _open(self, pi: Machine) -> None:
        pi.sh("raftberry", "login", "--yes")

    @property
    def _first(self) -> Machine:
        return self._pis["pi-1"]

    def arrange(self, names: tuple[str, ...]) -> None:
        """Remove and add members until the cluster has these."""
        members = {row["name"] for row in self._first.rows("members")}
        for name in sorted(members - set(names)):
            self._type(self._first, "sudo raftberry members remove NAME", NAME=name)
            self._house.cut_power(name)
            self._house.throw_away(self._house.disks[name])
        for name in sorted(set(names) - members):
            invite = "sudo raftberry invite --copy" if name == NAS else "sudo raftberry invite"
            self._join(self._house.new_pi(name), self._type(self._first, invite))
        self._await_sensor()

    def check(self) -> int:
        """Check that the sensor writes, and that each node has all readings. Tidy up, and return their number."""
        self._await_sensor()
        for pi in self._house.running:
            wait_until(f"{pi.name} answers", lambda pi=pi: pi.status_of("raftberry latest") == 0)
            assert self._count_history(pi) == self._history_count, f"{pi.name} lacks old readings"
            count = self._house.check_stored(pi)
            pi.sh("sh", "-c", f"rm -rf {DATA}/discarded.* /home/pi/*.backup")
        return self._history_count + count

    # one Pi ----------------------------------------------------------------------------------------------

    def backups(self) -> None:
        self._type(self._first, "sudo raftberry backup monday.backup")
        assert "is intact" in self._type(self._first, "sudo raftberry restore --check monday.backup")
        assert "warning" in self._manual.type_any(self._first, "sudo raftberry auto-backup on /srv/backups")
        wait_until(
            "a backup on the system's disk", lambda: list(self._first.root.glob("srv/backups/*.backup"))
        )
        assert "warning" not in self._type(self._first, "sudo raftberry auto-backup on /media/usb/raftberry")
        wait_until("a backup on the USB disk", lambda: list(self._house.usb_disk.glob("raftberry/*.backup")))
        self._type(self._first, "sudo raftberry auto-backup off")

    def data_elsewhere(self) -> None:
        """Follow the manual on `storage.data`: /srv works as it is, and another place needs `ReadWritePaths=`."""
        pi = self._first
        self._move_data(DATA, "/srv/readings")
        drop_in = "/etc/systemd/system/raftberry.service.d/data.conf"
        pi.write(drop_in, "[Service]\nReadWritePaths=/readings\n")
        self._move_data("/srv/readings", "/readings")
        pi.sh("rm", drop_in)
        self._move_data("/readings", DATA)

    def _move_data(self, source: str, target: str) -> None:
        pi = self._first
        pi.sh("systemctl", "stop", "raftberry")
        pi.sh("cp", "-a", f"{source}/.", target)
        pi.sh("find", source, "-mindepth", "1", "-delete")
        pi.write("/etc/raftberry/conf.d/data.toml", f'storage.data = "{target}"\n')
        pi.sh("systemctl", "daemon-reload")
        pi.sh("systemctl", "start", "raftberry")
        self._await_sensor()

    def only_pi_damaged(self) -> None:
        pi = self._first
        self._type(pi, "sudo raftberry backup monday.backup")
        # After a clean stop, a large store is not walked. The node or a query runs into the page.
        pi.sh("systemctl", "stop", "raftberry")
        self._house.zero_leaf("pi-1", 0.3)
        pi.status_of("systemctl start raftberry; raftberry query 'history/*' level --aggregate median")
        self._await_problem(pi, "--keep-ca")
        self._type(pi, f"sudo raftberry backup --data {DATA} --salvage saved.backup")
        assert "after the backup: sensor." in self._type(pi, "sudo raftberry restore saved.backup --keep-ca")
        self._await_sensor()
        self._await_problem(pi, "discarded.")
        print(f"  the page cost {self._history_count - self._count_history(pi):,} readings", flush=True)
        self._type(pi, "sudo raftberry import FILE", FILE="monday.backup")

    def only_board_dies(self) -> None:
        self._house.move_cards("pi-1")

    def new_card_with_old_ca(self) -> None:
        self._type(self._first, "sudo raftberry backup --local saved.backup")
        self._house.cut_power("pi-1")
        pi = self._house.new_pi("pi-1", reads_old_card=True)
        self._type(pi, f"sudo raftberry backup --data /mnt/sd{DATA} saved.backup")
        self._type(pi, f"sudo cp /mnt/sd{DATA}/security/authority.pem {DATA}/security/")
        assert "warning" not in self._type(pi, "sudo raftberry restore saved.backup --keep-ca")
        assert "discarded" not in status(pi)

    def everything_gone(self) -> None:
        off_site = OffSite(self._house, self._manual)
        off_site.set_up(self._first)
        off_site.fail_each_step(self._first)
        self._await_sensor()
        # A backup has nothing that came after it.
        self._house.cut("devices")
        off_site.copy_again(self._first)
        old_authority = self._first.authority_pem()
        self._house.cut_power("pi-1")
        self._house.mend("devices")
        assert "#login=" in off_site.restore(self._house.new_pi("pi-1"))
        assert self._first.authority_pem() != old_authority
        self._start_sensor("with-new-certificate")

    # a Pi and its replica --------------------------------------------------------------------------------

    def old_image(self) -> None:
        house, nas = self._house, self._pis[NAS]
        house.take_image("pi-1")
        self._await_sensor()
        # The last readings are lost with the Pi unless they have reached the replica.
        house.cut("devices")
        house.check_stored(nas)
        nas.sh("systemctl", "stop", "raftberry")
        house.cut_power("pi-1", NAS)
        house.return_to_image("pi-1")
        house.mend("devices")
        house.switch_on("pi-1", NAS)
        self._await_problem(nas, "diverged")
        self._type(nas, "sudo raftberry backup --local nas.backup")
        self._type(self._first, "sudo raftberry import nas.backup")
        self._join(nas, self._type(self._first, "sudo raftberry invite --replace nas"), "--discard-data")

    def first_of_two_dies(self) -> None:
        house, nas = self._house, self._pis[NAS]
        house.move_cards("pi-1")
        self._type(self._first, "sudo raftberry recover --moved-card")
        self.check()
        # The replica takes over. Then the two swap their roles back in the same way.
        for dead, replica in ((self._first, nas), (nas, self._first)):
            house.cut_power(dead.name)
            self._recover(replica)
            self._bring_back(dead, replica, "sudo raftberry invite --copy")

    # three Pis -------------------------------------------------------------------------------------------

    def cards_in_new_boards(self) -> None:
        before = voters(self._first)
        self._house.move_cards("pi-3")
        self._await_rebuilt("pi-3", before["pi-3"])
        self._house.move_cards(*PIS)
        for pi in self._house.pis:
            self._type(pi, "sudo raftberry recover --moved-card")

    def card_dies(self) -> None:
        self._house.cut_power("pi-2")
        self._await_sensor()
        self._join(
            self._house.new_pi("pi-2"), self._type(self._first, "sudo raftberry invite --replace pi-2")
        )

    def store_given_up(self) -> None:
        before = voters(self._first)
        self._type(self._pis["pi-3"], f"echo no room | sudo tee {DATA}/QUARANTINED")
        self._type(self._pis["pi-3"], "sudo systemctl restart raftberry")
        self._await_rebuilt("pi-3", before["pi-3"])

    def diverged(self) -> None:
        house, sound = self._house, self._pis["pi-3"]
        # The disk forgets only writes. If it forgot an election too, only `verify` could notice (see Promises).
        # So pi-3 leads throughout: with pi-1 during the copy, and then with pi-2.
        sound.sh("raftberry", "transfer", "pi-3")
        self._await_sensor()
        house.take_image("pi-2", cutting="pi-1")
        house.cut_power("pi-1")
        self._await_sensor()
        house.cut_power("pi-2", "pi-3")
        house.return_to_image("pi-2")
        house.switch_on("pi-1", "pi-2")
        # pi-3 would put a forgetful node into quarantine that is still behind what it had acknowledged.
        house.await_devices(count=100)
        house.switch_on("pi-3")
        self._await_problem(sound, "diverged")
        self._type(sound, "sudo raftberry backup --local pi-3.backup")
        self._type(self._first, "sudo raftberry import pi-3.backup")
        invite = self._manual.type_any(self._first, "sudo raftberry invite --replace pi-3")
        self._join(sound, invite, "--discard-data")

    def several_damaged(self) -> None:
        house = self._house
        for pi in house.pis:
            # A stop writes a checkpoint, which a small store may not have had yet.
            pi.sh("systemctl", "restart", "raftberry")
        house.cut_power(*PIS)
        for name, share in zip(PIS, (0.2, 0.5, 0.8), strict=True):
            house.zero_leaf(name, share)
        house.switch_on(*PIS)
        for pi in house.pis:
            self._await_problem(pi, "--salvage")
            own_file = {"pi-1.backup": f"{pi.name}.backup"}
            self._type(pi, f"sudo raftberry backup --data {DATA} --salvage pi-1.backup", **own_file)
        self._type(self._first, "sudo raftberry restore pi-1.backup --keep-ca")
        for pi in house.pis[1:]:
            self._type(self._first, f"sudo raftberry import {pi.name}.backup")
        for pi in house.pis[1:]:
            self._join(pi, self._type(self._first, "sudo raftberry invite"), "--discard-data")

    def two_clusters(self) -> None:
        house, apart = self._house, self._pis["pi-3"]
        house.cut("pi-3", keeps_link=True)
        self._recover(apart)
        apart.sh("raftberry", "write", "history/apart", "level", "1")
        self._history_count += 1
        # The others must have had a majority for a minute.
        house.await_devices(count=300)
        house.mend("pi-3")
        self._await_problem(self._first, "while a majority works here")
        apart.sh("systemctl", "stop", "raftberry")
        self._type(apart, f"sudo raftberry backup --data {DATA} FILE", FILE="apart.backup")
        self._type(self._first, "sudo raftberry import FILE", FILE="apart.backup")
        invite = self._type(self._first, "sudo raftberry invite --replace NAME", NAME="pi-3")
        self._join(apart, invite, "--discard-data")

    def recovery_undone(self) -> None:
        house, (*old, last) = self._house, self._house.pis
        house.cut_power("pi-1", "pi-2")
        self._recover(last)
        for pi in old:
            house.switch_on(pi.name)
            self._await_problem(pi, "superseded")
        last.sh("systemctl", "stop", "raftberry")
        self._type(last, f"sudo raftberry backup --data {DATA} FILE", FILE="recovered.backup")
        house.cut_power("pi-3")
        for pi in old:
            self._type(pi, f"sudo rm {DATA}/REMOVED && sudo systemctl restart raftberry")
        self._type(self._first, "sudo raftberry import FILE", FILE="recovered.backup")
        self._type(self._first, "sudo raftberry members remove NAME", NAME="pi-3")

    def two_of_three_die(self) -> None:
        # The last node is promised only what has reached it. The old member has the rest.
        self._house.cut("pi-1")
        self._await_sensor()
        self._house.cut_power("pi-2", "pi-3")
        self._house.mend("pi-1")
        self._recover(self._first)
        self._bring_back(self._pis["pi-2"], self._first, "sudo raftberry invite")

    # steps -----------------------------------------------------------------------------------------------

    def _recover(self, pi: Machine) -> None:
        wait_until(f"{pi.name} misses the others", lambda: pi.status_of("raftberry status"))
        self._type(pi, "sudo raftberry recover")
        self._await_sensor()

    def _bring_back(self, old: Machine, recovered: Machine, invite: str) -> None:
        self._house.switch_on(old.name)
        self._await_problem(old, "superseded")
        self._type(old, "sudo raftberry backup --local old.backup")
        self._type(recovered, "sudo raftberry import old.backup")
        self._join(old, self._type(recovered, invite), "--discard-data")

    def _join(self, pi: Machine, invitation: str, *options: str) -> None:
        line = re.findall(r"sudo raftberry join \S+ rbj1_\S+", invitation)[0]
        self._manual.type_any(pi, " ".join([line, *options]))

    def _start_sensor(self, name: str) -> None:
        authority = self._house.folder / f"{name}.pem"
        authority.write_text(self._first.authority_pem())
        hosts = ",".join(self._house.network.addresses[one] for one in (*PIS, NAS))
        self._house.start(
            name, program("devices", "grpc_device", name, hosts, authority, self._token), "acked"
        )
        self._sensor = name

    def _await_rebuilt(self, name: str, old_id: str) -> None:
        wait_until(f"{name} is rebuilt", lambda: voters(self._first).get(name) not in (None, old_id))

    def _await_sensor(self) -> None:
        self._house.await_devices(self._sensor)

    def _await_problem(self, pi: Machine, words: str) -> None:
        wait_until(f"the status of {pi.name} says {words}", lambda: words in status(pi))
        self._manual.type_any(pi, "sudo raftberry status || true")

    def _count_history(self, pi: Machine) -> int:
        return sum(
            int(row["value"]) for row in pi.rows("query", "history/*", "level", "--aggregate", "count")
        )


def status(pi: Machine) -> str:
    return pi.sh("raftberry", "status", is_checked=False, with_errors=True)


def voters(pi: Machine) -> dict[str, str]:
    return {row["name"]: row["member_id"] for row in pi.rows("members") if row["voter"]}
