"""Decides to which IP addresses a notification may be sent: the guard against SSRF.

Pure functions.

Invariant: a webhook makes nodes open connections. So it never reaches an address that only this machine or its
provider should reach: link-local addresses, metadata services, or loopback in a cluster that spans machines.
"""

from __future__ import annotations

from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Final

_PRIVATE: Final = tuple(
    map(ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"))
)
"""The networks of homes, and those of VPNs such as Tailscale."""

_METADATA: Final = frozenset(map(ip_address, ("100.100.100.200", "fd00:ec2::254")))
"""The metadata services of cloud providers that are not link-local."""

_NAT64: Final = ip_network("64:ff9b::/96")


def refusal(address: str, *, is_encrypted: bool, is_loopback_allowed: bool) -> str:
    """Return the reason why notifications to an IP address are forbidden, or an empty text if they are allowed."""
    ip = _innermost(ip_address(address.partition("%")[0]))
    if ip.is_loopback:
        if is_loopback_allowed:
            return ""
        return f"{ip} is this very machine, and another node may lead: name this machine as others do"
    if ip in _METADATA or ip.is_link_local or ip.is_multicast or ip.is_unspecified:
        return f"messages are never sent to {ip}"
    if any(ip in network for network in _PRIVATE):
        return ""
    if not ip.is_global:
        return f"messages are never sent to {ip}"
    return "" if is_encrypted else plain_text_refusal(address)


def plain_text_refusal(address: str) -> str:
    """Return the reason why nothing private may go to an IP address without TLS, or an empty text if it may."""
    ip = _innermost(ip_address(address.partition("%")[0]))
    return f"{ip} is a public address: use https://" if ip.is_global else ""


def _innermost(ip: IPv4Address | IPv6Address) -> IPv4Address | IPv6Address:
    """Return the IPv4 address that an IPv6 address contains, or the address itself."""
    if isinstance(ip, IPv4Address):
        return ip
    if ip in _NAT64:
        return IPv4Address(int(ip) & 0xFFFF_FFFF)
    return ip.ipv4_mapped or ip.sixtofour or (ip.teredo[1] if ip.teredo else ip)
