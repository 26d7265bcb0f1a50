"""packaging/systemd/set-address, with real `ip` and `arping` in network namespaces of the test's own."""

from __future__ import annotations

import configparser
import subprocess
from pathlib import Path

import pytest

from appliance.api.services.address import PROBE_COUNT, PROBE_NS
from appliance.cli.cluster.address import PROBING_S
from appliance.host.address_unit import SOCKET_PATH
from appliance.replication.serving.lease import LIFETIME_NS
from appliance.times.nanoseconds import SECOND_NS
from tests.mounts import network_sandbox

pytestmark = pytest.mark.slow

SYSTEMD = Path(__file__).resolve().parents[2] / "packaging/systemd"

NETWORK = """
set -e
PATH=$PATH:/usr/sbin:/sbin
ip netns add other
ip link set lo up
ip link add eth0 type veth peer name eth0 netns other
ip address add 10.78.0.1/24 dev eth0 metric 100
ip address add 10.78.0.7/32 dev eth0
ip -n other address add 10.78.0.2/24 dev eth0
ip -n other link set eth0 address 02:00:00:00:00:02 up
ip link set eth0 up
ip link add eth1 type veth peer name eth1 netns other
ip address add 10.79.0.1/16 dev eth1
ip link set eth1 up
state() { ip -brief link show "$1" | { read -r _ state _; echo "$state"; }; }
until [ "$(state eth0)" = UP ] && [ "$(state eth1)" != UNKNOWN ]; do sleep 0.05; done
mkfifo /run/requests /run/replies
"$0" </run/requests >/run/replies &
exec 3>/run/requests 4</run/replies
send() { printf '%s\n' "$1" >&3; read -r reply <&4; printf '%s\n' "$reply"; }
show() { ip -4 -brief address show eth0 | grep -o '[0-9.]*/[0-9]*' | sort | xargs; }
"""

OWN = "10.78.0.1/24 10.78.0.7/32"


@pytest.fixture(scope="module")
def sandbox(tmp_path_factory) -> tuple[str, ...]:
    return network_sandbox(tmp_path_factory.mktemp("probe"))


def output_of(sandbox: tuple[str, ...], steps: str, *arguments: str) -> list[str]:
    command = [*sandbox, "sh", "-c", NETWORK + steps, str(SYSTEMD / "set-address"), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.parametrize("ending", ["send release >/dev/null", "exec 3>&-; wait", "kill $!; wait"])
def test_it_holds_one_address_at_a_time_and_removes_it_at_its_end(
    sandbox: tuple[str, ...], ending: str
) -> None:
    steps = f"send 'hold 10.78.0.50'; send 'hold 10.78.0.50'; send 'hold 10.78.0.51'; show; {ending}; show"
    first, second, third, held, left = output_of(sandbox, steps)
    assert (first, second, third) == ("done",) * 3
    assert set(held.split()) == {*OWN.split(), "10.78.0.51/32"}
    assert left == OWN


def test_it_refuses_bad_requests_and_touches_no_other_address(sandbox: tuple[str, ...]) -> None:
    no_address = "unable it is no IPv4 address of a network"
    outside = "unable the address is outside the subnets of its machine (10.78.0.1/24, 10.79.0.1/16)"
    edge = "unable it is the first or last address of the subnet 10.78.0.1/24, which no machine may have"
    replies = {
        "hold 10.78.0.1": "unable its machine has the address already, on eth0",
        "hold 10.78.0.7": "unable its machine has the address already, on eth0",
        "release 10.78.0.7": "done",
        "hold 10.78.1.50": outside,
        "hold 10.79.3.50": "unable eth1 has no link",
        "hold 10.78.0.0": edge,
        "hold 10.78.0.255": edge,
        **{
            f"hold {text}": no_address
            for text in (
                *("", "*", "127.0.0.2", "10.78.0", "10.78.0.50.", "10.78..50", "10.78.0.050", "10.78.0.256"),
                *("10.78.0.50/24", "10.78.0.50 dev lo", "10.78.0.$((50))", "10.78.0.18446744073709551666"),
            )
        },
        "flush 10.78.0.50": "failed unknown request",
        "": "failed unknown request",
    }
    lines = output_of(sandbox, 'for line; do send "$line"; done; exec 3>&-; wait; show', *replies)
    assert lines == [*replies.values(), OWN]


def test_a_check_finds_that_the_capability_is_missing(sandbox: tuple[str, ...]) -> None:
    steps = """echo 'check 10.78.0.50' | setpriv --bounding-set -net_admin --inh-caps -net_admin "$0"; show"""
    refusal = "unable its machine does not permit setting addresses (CAP_NET_ADMIN)"
    assert output_of(sandbox, steps) == [refusal, OWN]


def test_it_tells_whether_another_machine_answers(sandbox: tuple[str, ...]) -> None:
    steps = "send 'ask 10.78.0.2'; send 'ask 10.78.0.50'; send 'announce 10.78.0.50'; send 'ask 10.78.0.50'"
    assert output_of(sandbox, steps) == ["taken 02:00:00:00:00:02", "done", "done", "done"]


def test_a_second_interface_in_the_same_network_is_not_another_machine(sandbox: tuple[str, ...]) -> None:
    steps = """
    ip -n other link add hub0 type bridge
    for port in eth0 eth1; do ip -n other link set $port master hub0 up; done
    ip -n other link set hub0 up
    send 'hold 10.78.0.50'
    until ! arping -q -D -c 1 -w 1 -I eth0 10.78.0.1; do :; done
    send 'hold 10.78.0.50'
    send 'ask 10.78.0.50'
    """
    assert output_of(sandbox, steps) == ["done"] * 3


CABLE_AND_WIFI = """
    ip -n other link add hub0 type bridge
    for port in eth0 eth1; do ip -n other link set $port master hub0 up; done
    ip -n other address flush dev eth0
    ip -n other address add 10.78.0.2/24 dev hub0
    ip -n other link set hub0 address 02:00:00:00:00:03 up
    ip address add 10.78.0.11/24 dev eth1 metric 600
    for port in eth0 eth1; do until ! arping -q -D -c 1 -w 1 -I $port 10.78.0.2; do :; done; done
"""


@pytest.mark.parametrize("dead", ["eth0", "eth1"])
def test_it_finds_another_machine_while_one_of_two_links_passes_nothing(
    sandbox: tuple[str, ...], dead: str
) -> None:
    steps = f"ip -n other link set {dead} nomaster arp off; send 'ask 10.78.0.2'; send 'ask 10.78.0.50'"
    assert output_of(sandbox, CABLE_AND_WIFI + steps) == ["taken 02:00:00:00:00:03", "done"]


def test_of_two_links_the_one_that_carries_the_answers_gets_the_address(sandbox: tuple[str, ...]) -> None:
    steps = """
    where() { send 'hold 10.78.0.50' >/dev/null; ip -brief address show to 10.78.0.50/32 | grep -o '^eth.'; }
    where
    ip route add 10.78.0.0/24 dev eth1 metric 50
    where
    """
    assert output_of(sandbox, CABLE_AND_WIFI + steps) == ["eth0", "eth1"]


def read_unit(name: str) -> configparser.ConfigParser:
    parser = configparser.ConfigParser(strict=False, interpolation=None, delimiters=("=",))
    parser.read(SYSTEMD / name)
    return parser


def test_node_units_and_package_agree() -> None:
    node = read_unit("raftberry.service")
    socket = read_unit("raftberry-address.socket")["Socket"]
    assert node["Unit"]["Wants"] == "raftberry-address.socket"
    assert socket["ListenStream"] == SOCKET_PATH
    assert (socket["SocketUser"], socket["SocketMode"]) == (node["Service"]["User"], "0600")
    program = Path(read_unit("raftberry-address@.service")["Service"]["ExecStart"])
    installed = (SYSTEMD.parent / "debian/raftberry.install").read_text().splitlines()
    assert f"packaging/systemd/{program.name} {program.parent.relative_to('/')}" in installed
    assert f"\nLIFETIME_S={LIFETIME_NS // SECOND_NS}\n" in (SYSTEMD / program.name).read_text()
    assert f"\nPROBE_S={PROBE_NS // SECOND_NS}\n" in (SYSTEMD / program.name).read_text()
    assert PROBING_S * SECOND_NS == PROBE_COUNT * PROBE_NS
