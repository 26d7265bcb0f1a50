"""The choice among a machine's addresses. tests/process/test_shared_name.py has real interfaces."""

from __future__ import annotations

import socket
from ipaddress import IPv4Interface

import pytest

from appliance.host import networks
from appliance.host.networks import Interface, rank_addresses

LOOPBACK = Interface("lo", IPv4Interface("127.0.0.1/8"), can_broadcast=False)
CABLE = Interface("eth0", IPv4Interface("192.168.1.9/24"))
UNPLUGGED = Interface("eth0", IPv4Interface("192.168.7.9/24"), has_link=False)
SHARED = Interface("eth0", IPv4Interface("192.168.1.50/32"))
WIFI = Interface("wlan0", IPv4Interface("192.168.1.10/24"))
BRIDGED = Interface("br0", IPv4Interface("192.168.1.11/24"))
MODEM = Interface("usb0", IPv4Interface("192.168.8.100/24"))
DOCKER = Interface("docker0", IPv4Interface("172.17.0.1/16"))
COMPOSE = Interface("br-3f2a9c0d1e4b", IPv4Interface("172.18.0.1/16"))
TAILSCALE = Interface("tailscale0", IPv4Interface("100.64.0.7/32"), can_broadcast=False)
WIREGUARD = Interface("airvpn", IPv4Interface("10.8.0.2/24"), can_broadcast=False)
ZEROTIER = Interface("ztabcdef12", IPv4Interface("10.147.17.3/24"))
RENTED = Interface("ens4", IPv4Interface("203.0.113.4/32"))


def address_of(interface: Interface | None) -> str:
    return "" if interface is None else str(interface.address.ip)


@pytest.mark.parametrize(
    ("interfaces", "routed", "local"),
    [
        ([TAILSCALE, CABLE], TAILSCALE, [CABLE]),
        ([WIREGUARD, WIFI, DOCKER], WIREGUARD, [WIFI]),
        ([ZEROTIER, CABLE], ZEROTIER, [CABLE]),
        ([DOCKER, COMPOSE, BRIDGED], None, [BRIDGED]),
        ([SHARED, CABLE, WIFI], None, [CABLE]),
        ([CABLE, WIFI], WIFI, [WIFI]),
        ([UNPLUGGED, WIFI], UNPLUGGED, [WIFI]),
        ([CABLE, MODEM], MODEM, [MODEM, CABLE]),
        ([DOCKER, RENTED], RENTED, [RENTED]),
    ],
)
def test_each_lan_has_one_address_and_the_best_comes_first(
    interfaces: list[Interface], routed: Interface | None, local: list[Interface]
) -> None:
    found = rank_addresses([LOOPBACK, *interfaces], address_of(routed))
    assert found.local == tuple(map(address_of, local))
    assert found.all[0] == found.local[0]
    assert sorted(found.all) == sorted(map(address_of, interfaces))


def test_a_bridge_to_containers_is_no_lan() -> None:
    assert rank_addresses([LOOPBACK, DOCKER], "").local == ()


def test_the_kernel_describes_its_interfaces() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        assert LOOPBACK in networks._interfaces(probe)
