"""What happens to the house, and what its owner does and must be told.

Each event begins with a cluster that stores, and ends with one. The first line of its docstring is its title.
"""

from __future__ import annotations

import re
import stat
import time
from typing import Final

from playwright.sync_api import expect

from tests.system.browser.tour import field
from tests.system.house.house import PIS, stored
from tests.system.house.machines import Machine, token_in, wait_until
from tests.system.house.phone import NAME
from tests.system.years.devices import BY_ADDRESS, BY_NAME, LOGIN, point_at, start_by_name
from tests.system.years.house import INTERNET_HOST, SPARE, USB_DISK, DhcpHouse
from tests.system.years.owner import Owner

ALL_WORK: Final = "All 3 nodes work"
THREE_DAYS_S: Final = 3 * 86_400
READINGS_PER_S: Final = 5
"""The most that an MQTT device sends."""

_HANDSHAKE: Final = (
    "import socket, ssl; ssl.create_default_context(cafile='/root/authority.pem')"
    ".wrap_socket(socket.create_connection(('{address}', 7442), 10), server_hostname='{address}')"
)


class Years:
    """Each public method is an event, or prepares one."""

    def __init__(self, house: DhcpHouse, owner: Owner) -> None:
        self._house, self._owner = house, owner
        self._phone, self._page, self._pis = owner.phone, owner.phone.page, house.machines
        self._token = ""
        self._address = ""
        self._has_backups = False

    def first_day(self) -> None:
        """The first day: one Pi, a phone, an alarm target and a device"""
        owner, pi = self._owner, self._house.new_pi("pi-1")
        # Members that know each other by address are the hard case for a new lease.
        owner.type(pi, f"sudo raftberry invite --host {self._house.address_of(pi)}")
        owner.scan(owner.type(pi, "sudo raftberry login"))
        owner.type(pi, f"sudo raftberry alarm target set phone http://{INTERNET_HOST}/house --as ntfy")
        passwords = dict.fromkeys(("make one): ", "again: "), LOGIN[1])
        owner.type(pi, f"sudo raftberry mqtt user add {LOGIN[0]}", passwords)
        owner.type(pi, "sudo raftberry mqtt broker on")
        self._make_token("meter")
        start_by_name(self._house)
        self._house.await_devices()
        owner.tap("Show them")
        owner.sees("on this Pi only", "first-day")

    def two_voters(self) -> None:
        """A second Pi joins with a vote"""
        warning = "two voters are worse than one"
        assert warning in self._join("pi-2")
        assert warning in problems(self._pis["pi-1"])
        self._phone.go("Settings")
        expect(self._page.get_by_text("Two that vote are worse than one")).to_be_visible()
        self._owner.sees("Two Pis are worse than one", "two-voters")

    def copy(self) -> None:
        """The second Pi becomes a copy, and is off for a while"""
        owner = self._owner
        self._phone.go("Settings")
        owner.tap("Make pi-2 a replica")
        owner.tap("Make it a replica")
        expect(self._page.get_by_text("counts as stored when it is on one disk")).to_have_count(1)
        expect(self._page.get_by_role("dialog")).to_have_count(0)
        self._house.cut_power("pi-2")
        owner.sees(r"pi-2 \(a replica\) has .*still stored, on pi-1 only", "copy-is-off")
        self._house.await_devices(count=10 * READINGS_PER_S)
        self._house.switch_on("pi-2")
        owner.sees("replicated to pi-2")

    def three_vote(self) -> None:
        """A third Pi joins, and one tap lets all vote"""
        assert "pi-3 is a copy" in self._join("pi-3")
        self._owner.tap("Let all 3 vote")
        self._await_voters()
        self._owner.sees(ALL_WORK, "three-vote")

    def election(self) -> None:
        """Each node becomes leader, without a shared address"""
        began_s = time.time()
        for name in ("pi-2", "pi-3", "pi-1"):
            self._pis[name].take_the_lead()
            self._house.await_devices(count=8 * READINGS_PER_S)
        dropped = [name for name, one in self._house.devices.items() if one.said("disconnected:", began_s)]
        assert not dropped, "an election dropped a client"

    def shared_address(self) -> None:
        """The owner sets a shared address, and two more devices use it"""
        self._set_address("Set a shared address")

    def backups(self) -> None:
        """A USB disk is plugged in for automatic backups"""
        pi = self._pis["pi-1"]
        self._phone.go("Home")
        expect(self._page.locator(".backup-line")).to_contain_text("No backup yet")
        self._owner.note("Home", self._page.locator(".backup-line").inner_text())
        started = pi.unit("InvocationID")
        self._back_up("raftberry")
        assert pi.unit("InvocationID") == started, "the node was restarted"
        self._has_backups = True
        self._phone.go("Settings")
        expect(self._page.get_by_text(re.compile("Last backup: .*written by pi-1"))).to_be_visible()
        self._phone.shoot("backups")
        self._owner.type(pi, "sudo raftberry backup monday.backup")
        assert pi.sh("stat", "--format=%a %U", "/home/pi/monday.backup") == "600 pi\n"
        self._phone.go("Home")
        expect(self._page.locator(".cluster-line")).to_be_visible()
        expect(self._page.locator(".backup-line")).to_be_hidden()

    def late_router(self) -> None:
        """After a power cut, the Pis boot before the router"""
        house = self._house
        house.cut_power(*PIS)
        house.stop_router()
        house.switch_on(*PIS)
        self._owner.sees("has not answered")
        assert all(pi.is_active() and not house.address_of(pi) for pi in house.pis)
        house.start_router()
        self._await_calm()
        self._check_certificates()

    def old_clocks(self) -> None:
        """After a power cut all clocks are three days behind, and then one is synchronised"""
        house, owner = self._house, self._owner
        house.cut_power(*PIS)
        for name in PIS:
            house.set_clock(name, -THREE_DAYS_S, is_synchronized=False)
        house.switch_on(*PIS)
        self._house.await_devices()
        owner.sees_problem("The clock may be wrong", "no clock is synchronised", "old-clocks")
        self._check_order()
        owner.hears("No clock is synchronised")
        house.set_clock("pi-3", 0, is_synchronized=True)
        behind = "the clock of pi-[12] is 3 ?d.* behind a synchronised one"
        owner.sees_problem("The clock may be wrong on pi-[12]", behind, "one-synchronised")
        assert "the clock of pi-3" not in problems(self._pis["pi-3"])
        self._house.await_devices()
        self._check_order()
        for name in PIS:
            house.set_clock(name, 0, is_synchronized=True)
        self._await_calm()

    def dead_cable(self) -> None:
        """The holder has cable and Wi-Fi, and the cable passes nothing"""
        house = self._house
        (holder,) = house.holders(self._address)
        house.network.add_wifi(holder)
        wait_until(f"{holder} has Wi-Fi", lambda: house.address_of(self._pis[holder], "wlan0"))
        self._house.await_devices()
        house.network.isolate(holder)
        wait_until(
            "one other node holds the address",
            lambda: house.holders(self._address) in [{n} for n in PIS if n != holder],
        )
        self._house.await_devices()
        self._owner.sees(f"{holder} has .*silent", "dead-cable")
        connect = f"import socket; socket.create_connection(('{self._address}', 1883), 10)"
        for _ in range(16):
            house.machines["devices"].sh("ip", "neighbour", "flush", "all")
            house.machines["devices"].sh("python3", "-c", connect)
            assert len(house.holders(self._address)) == 1
        house.network.mend(holder)
        house.network.remove_wifi(holder)
        self._await_calm()

    def new_router(self) -> None:
        """A new router has another subnet"""
        owner, old = self._owner, self._address
        self._house.replace_router("10.213.2")
        self._house.await_devices(BY_NAME)
        owner.sees_problem("The shared address cannot be held", f"no node holds {old}", "new-router")
        owner.hears(f"No node has held the shared address {old}")
        assert f"//{old}:" not in self._pis["pi-2"].sh("raftberry", "login")
        self._set_address("Set a new address")
        owner.hears(f"{old} is no longer the shared address")
        self._await_calm()
        self._check_certificates()

    def one_board(self) -> None:
        """One board of three dies, and its card goes into a new one"""
        before = voters(self._pis["pi-1"])["pi-1"]
        self._move_cards("pi-1")
        self._owner.sees("pi-1", "one-board")
        wait_until("pi-1 is rebuilt", lambda: voters(self._pis["pi-2"]).get("pi-1", before) != before)
        self._await_calm()
        self._owner.hears("pi-1 is back", is_late=False)

    def copied_card(self) -> None:
        """A copy of a card starts beside its original"""
        house, before = self._house, voters(self._pis["pi-1"])
        house.cut_power("pi-3")
        twin = house.copy_card("pi-3")
        house.switch_on("pi-3")
        self._await_calm()
        house.switch_on(SPARE)
        # For longer than a moved card waits before it asks for its rebuild.
        self._house.await_devices(count=50 * READINGS_PER_S)
        assert "quarantined" in problems(twin)
        assert not twin.has_address(self._address)
        assert voters(self._pis["pi-1"]) == before
        self._owner.sees(ALL_WORK)
        house.cut_power(SPARE)

    def all_boards(self) -> None:
        """All boards die, and no card"""
        before = cluster_id(self._pis["pi-1"])
        self._move_cards(*PIS)
        self._owner.sees("takes no part, and stores nothing")
        self._page.locator(".cluster-line").tap()
        expect(self._page.get_by_role("status", name="Problems")).to_contain_text("recover --moved-card")
        self._phone.shoot("all-boards")
        self._owner.hears("recover --moved-card")
        for name in PIS:
            self._owner.type(self._pis[name], "sudo raftberry recover --moved-card")
        self._await_calm()
        assert cluster_id(self._pis["pi-1"]) == before

    def dead_card(self) -> None:
        """A card dies, and is replaced from the phone"""
        owner, before = self._owner, voters(self._pis["pi-1"])["pi-2"]
        self._house.cut_power("pi-2")
        owner.sees("pi-2 has .*silent.*Readings are still stored", "dead-card")
        owner.hears("Node pi-2 has not answered")
        self._page.locator(".cluster-line").tap()
        owner.tap("Replace pi-2")
        line = self._phone.value("Or from the sources").inner_text()
        self._phone.shoot("replace")
        self._phone.tap("Done")
        owner.type(self._house.new_pi("pi-2", is_installed=False), line)
        self._await_calm()
        assert voters(self._pis["pi-1"])["pi-2"] != before
        owner.hears("Node pi-2 is back")

    def second_cluster(self) -> None:
        """Somebody types `login --yes` on a fresh Pi beside the cluster"""
        before, fresh = voters(self._pis["pi-1"]), self._house.new_pi(SPARE)
        assert "another cluster answers" in self._owner.type(fresh, "sudo raftberry login --yes")
        self._owner.sees("another cluster", "second-cluster")
        wait_until("both report it", lambda: "another cluster" in problems(fresh))
        for _ in range(10):
            self._house.await_devices()
            assert (
                self._house.address_of(fresh)
                not in self._phone.machine.sh("getent", "ahostsv4", NAME).split()
            )
        assert voters(self._pis["pi-1"]) == before
        self._house.cut_power(SPARE)
        self._await_calm()

    def two_die(self) -> None:
        """Two of three die for good"""
        owner, last = self._owner, self._pis["pi-1"]
        # The last node is promised only what has reached it. A leader has all.
        last.take_the_lead()
        self._house.cut_power("pi-2", "pi-3")
        owner.sees("No majority.*what pi-1 had", "two-die")
        owner.hears("Node pi-1 has had no majority")
        assert "the node runs again" in owner.type(last, "sudo raftberry recover", {"[y/N]: ": "y"})
        self._house.await_devices()
        owner.sees("on this Pi only", "recovered")

    def fresh_pis(self) -> None:
        """The owner types `login` on two fresh Pis, which offer to join"""
        line = self._line_to_join()
        for name in ("pi-2", "pi-3"):
            answers = {"a cluster of its own. [Y/n]: ": "", "Paste it here: ": line}
            output = self._owner.type(self._house.new_pi(name), "sudo raftberry login", answers)
            assert f"{name} is a voting member" in output, output
        self._await_calm()

    def all_die(self) -> None:
        """All die, and the last automatic backup is restored"""
        house, owner = self._house, self._owner
        if self._has_backups:
            self._phone.go("Settings")
            expect(self._page.get_by_text("pi-1 writes one to")).to_be_visible()
            self._phone.go("Home")
        # A backup has nothing that came after it. So the devices pause, and a new folder makes the next one due.
        house.network.cut("devices")
        backup = self._back_up("later")
        house.cut_power(*house.running)
        house.network.mend("devices")
        owner.sees("has not answered")
        pi = house.new_pi("pi-1")
        _mount_usb_disk(pi)
        owner.scan(owner.type(pi, f"sudo raftberry restore {backup}", {"[y/N]: ": "y"}))
        self._house.await_devices(BY_NAME, BY_ADDRESS)
        self._make_token("new-meter")
        point_at(self._house, self._address, self._token)
        owner.sees("on this Pi only", "restored")

    def only_board(self) -> None:
        """The only Pi's board dies, and its card goes into a new one"""
        before = cluster_id(self._pis["pi-1"])
        self._move_cards("pi-1")
        self._owner.sees_problem("is in another board", "the board changed", "only-board")
        assert cluster_id(self._pis["pi-1"]) != before

    def catch_up(self, event: str) -> None:
        """Build what an event needs, if the events before it were left out."""
        earlier = EVENTS[: EVENTS.index(event)]
        if "two_voters" in earlier and "pi-2" not in self._pis:
            self._join("pi-2")
        if event == "three_vote" and len(voters(self._pis["pi-1"])) == 2:
            self._pis["pi-1"].sh("raftberry", "members", "demote", "pi-2")
        if "three_vote" in earlier and "pi-3" not in self._pis:
            self._join("pi-3")
            self._pis["pi-1"].sh("raftberry", "members", "promote", "--all")
        if "shared_address" in earlier and not self._address:
            self.shared_address()
        if event in ("fresh_pis", "only_board") and "pi-2" in self._house.running:
            self.two_die()

    def _await_voters(self) -> None:
        wait_until("three nodes vote", lambda: sorted(voters(self._pis["pi-1"])) == list(PIS))

    def _await_calm(self) -> None:
        self._house.await_devices()
        self._owner.sees(ALL_WORK)
        self._await_voters()

    def _move_cards(self, *names: str) -> None:
        house = self._house
        before = {name: house.address_of(self._pis[name]) for name in names}
        house.cut_power(*names)
        for name in names:
            house.change_board(name)
            house.switch_on(name)
            wait_until(
                f"{name} has a new lease",
                lambda n=name: house.address_of(self._pis[n]) not in ("", before[n]),
            )

    def _line_to_join(self) -> str:
        self._phone.go("Home")
        self._phone.go("Settings")
        self._owner.tap("Show the line to join")
        return self._phone.value("On a new Pi").inner_text()

    def _join(self, name: str) -> str:
        pi = self._house.new_pi(name)
        return self._owner.type(pi, f"{self._line_to_join()} --advertise {self._house.address_of(pi)}")

    def _make_token(self, name: str) -> None:
        output = self._owner.type(self._pis["pi-1"], f"sudo raftberry token create {name} --write 'house/*'")
        self._token = token_in(output)

    def _set_address(self, button: str) -> None:
        self._address = f"{self._house.subnet}.50"
        self._phone.go("Settings")
        self._owner.tap(button)
        field(self._page, "Address").fill(self._address)
        self._phone.shoot("address")
        self._owner.tap("Set the address")
        expect(self._page.get_by_text("holds it now").filter(has_text="pi-")).to_be_visible()
        point_at(self._house, self._address, self._token)

    def _back_up(self, folder: str) -> str:
        """Begin automatic backups on pi-1, and return the path of the first."""
        _mount_usb_disk(self._pis["pi-1"])
        self._owner.type(self._pis["pi-1"], f"sudo raftberry auto-backup on /media/usb/{folder}")
        wait_until("a backup is written", lambda: list(self._house.usb_disk.glob(f"{folder}/*.backup")))
        (file,) = self._house.usb_disk.glob(f"{folder}/*.backup")
        assert stat.S_IMODE(file.stat().st_mode) == 0o600
        return f"/media/usb/{folder}/{file.name}"

    def _check_order(self) -> None:
        """Check that no reading with a time of arrival was stored before an older one."""
        for device in (BY_NAME, BY_ADDRESS):
            numbers = stored(self._pis["pi-1"])[device]
            assert numbers == sorted(numbers), f"the readings of {device} are out of order"

    def _check_certificates(self) -> None:
        """Check that each node's certificate names its present address."""
        client = self._house.machines["devices"]
        client.write("/root/authority.pem", self._pis["pi-1"].authority_pem())
        for pi in self._house.pis:
            address = self._house.address_of(pi)
            command = f'python3 -c "{_HANDSHAKE.format(address=address)}"'
            wait_until(f"{pi.name} is certified at {address}", lambda c=command: client.status_of(c) == 0, 60)


def cluster_id(pi: Machine) -> str:
    return next(str(row["cluster_id"]) for row in pi.rows("status") if row["name"] == pi.name)


def voters(pi: Machine) -> dict[str, str]:
    """Return the member id of each voter, by its name."""
    return {row["name"]: row["member_id"] for row in pi.rows("members") if row["voter"]}


def problems(pi: Machine) -> str:
    """Return what `status` prints below its table."""
    return pi.sh("sh", "-c", "raftberry status 2>&1 >/dev/null", is_checked=False)


def _mount_usb_disk(pi: Machine) -> None:
    pi.write("/etc/fstab", f"{USB_DISK} /media/usb none bind\n")
    pi.sh("sh", "-c", "mountpoint -q /media/usb || mount --mkdir /media/usb")


EVENTS: Final = (
    "first_day", "two_voters", "copy", "three_vote", "election", "shared_address", "backups",
    "late_router", "old_clocks", "dead_cable", "new_router", "one_board", "copied_card", "all_boards", "dead_card",
    "second_cluster", "two_die", "fresh_pis", "all_die", "only_board",
)  # fmt: skip
"""The methods of Years that are events, in their order."""
