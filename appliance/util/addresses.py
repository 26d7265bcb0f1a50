"""Addresses as people write them: HOST:PORT, [IPV6]:PORT, NAME=HOST:PORT. Pure functions."""

from __future__ import annotations

import re
from contextlib import suppress
from ipaddress import ip_address
from typing import Final
from urllib.parse import urlsplit

from appliance.errors import ConfigurationError, InvalidArgument

URL_CHARACTERS_MAX: Final = 200
"""The longest public URL. It must leave room in a QR code and in a notification."""

SOCKET_NAME: Final = "raftberry.sock"
DEFAULT_PORTS: Final = {"client": 7440, "peer": 7441, "web": 7442}
SCHEME_PORTS: Final = {"http": 80, "https": 443}

_PUBLIC_URL: Final = re.compile(r"(?ai)https?://([\w.-]+|\[[0-9a-f:]+\])(:[1-9]\d*)?(/[\w.~%/-]*)?")


def read_address(address: str) -> tuple[str, int]:
    """Return the host and the port of `HOST:PORT` or `[IPV6]:PORT`. Raises ValueError.

    Port 0 is accepted, and means any free port. An IPv6 address without brackets is accepted too, because a cluster
    may have stored one for a member.
    """
    host, separator, port = address.rpartition(":")
    if not separator or not host:
        raise ValueError(_not_an_address(address))
    if not (port.isascii() and port.isdigit() and int(port) < 65_536):
        raise ValueError(_not_a_port(port, address))
    return host.removeprefix("[").removesuffix("]"), int(port)


def split_address(address: str, *, what: str) -> tuple[str, int]:
    """Return the host and the port of an address that a person wrote. Raises ConfigurationError.

    Port 0 and an IPv6 address without brackets are refused.
    """
    try:
        host, port = read_address(address)
    except ValueError as error:
        raise ConfigurationError(f"{what}: {error}") from None
    if not host or (":" in host and not address.startswith(f"[{host}]:")):
        raise ConfigurationError(f"{what}: {_not_an_address(address)}")
    if port == 0:
        raise ConfigurationError(f"{what}: {_not_a_port('0', address)}")
    return host, port


def _not_an_address(address: str) -> str:
    return f"{address!r} is not HOST:PORT, as in 127.0.0.1:7440 or [::1]:7440"


def _not_a_port(port: str, address: str) -> str:
    return f"port {port!r} of {address!r} is not a number from 1 to 65535"


def join_address(host: str, port: int) -> str:
    """Return `HOST:PORT`, or `[IPV6]:PORT`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def check_host(host: str, *, what: str) -> None:
    """Raise InvalidArgument unless `host` is a host name or an IP address, without a port."""
    try:
        ip_address(host)
    except ValueError:
        if not host or not all(part.replace("-", "").replace("_", "").isalnum() for part in host.split(".")):
            raise InvalidArgument(
                what,
                f"{host!r} is not the name or the address of a machine, as in pi-1.local, without a port: nothing was "
                "changed",
            ) from None


def public_url(text: str) -> str:
    """Return the dashboard's URL with its origin as browsers send it, and a final slash. Raises ValueError."""
    if len(text) > URL_CHARACTERS_MAX or not _PUBLIC_URL.fullmatch(text):
        raise ValueError(
            "write it like https://sensors.example.org or https://example.org:8443/sensors: at most "
            f"{URL_CHARACTERS_MAX} ASCII characters, without a user, a space, ? or #"
        )
    url = urlsplit(text)
    host = url.netloc.rpartition(":")[0] if url.port == SCHEME_PORTS[url.scheme] else url.netloc
    return f"{url.scheme}://{host.lower()}{url.path.rstrip('/')}/"


def exact_origin(text: str) -> str:
    """Return an origin as browsers send it: in lower case, and without a default port. Raises ValueError."""
    with suppress(ValueError):
        url = public_url(text)
        if urlsplit(url).path == "/":
            return url.removesuffix("/")
    raise ValueError(
        f"{text[:URL_CHARACTERS_MAX]!r} is no origin: name each one exactly, like https://hmi.example or "
        "http://localhost:5173, without * and without a path"
    )


def direct_host(url: str, port: int) -> str:
    """Return the host of an HTTPS URL with this port, or else an empty string: a proxy must be in between."""
    parts = urlsplit(url)
    is_direct = parts.scheme == "https" and (parts.port or SCHEME_PORTS["https"]) == port
    return (parts.hostname or "") if is_direct else ""


def is_loopback(host: str) -> bool:
    """Return whether a host is a loopback address or `localhost`. Other names are not resolved."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def parse_members(text: str) -> dict[str, str]:
    """Parse `NAME=HOST:PORT,NAME=HOST:PORT`, the form in flags and the environment. Return the addresses by name."""
    members: dict[str, str] = {}
    for part in filter(None, (piece.strip() for piece in text.split(","))):
        name, separator, address = part.partition("=")
        if not separator or not name or not address:
            raise ValueError(f"{part!r} is not NAME=HOST:PORT")
        if name in members:
            raise ValueError(f"{name} is named twice")
        members[name] = address
    return members
