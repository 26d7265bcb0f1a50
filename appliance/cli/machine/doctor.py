"""doctor: finds what should be changed about this machine, its network and its cluster, most harmful first."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import stat
import sys
import time
import tomllib
from collections.abc import Iterator
from enum import Enum
from pathlib import Path
from typing import Final

import click

from appliance import __version__
from appliance.cli.arguments import OutputFile
from appliance.cli.common import note, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.machine.support_bundle import log_gap, system_log, write_bundle
from appliance.cli.main import EXIT_ERROR, EXIT_OK
from appliance.cli.narrow import emit_fitted
from appliance.cli.output import Row
from appliance.config.dump import configuration_text
from appliance.config.load import CONFIGURATION_DIRECTORY, Config, load
from appliance.errors import ConfigurationError, RaftberryError
from appliance.host import container, manual
from appliance.host.checkup import Finding, Harm, check_certificate, check_machine, check_port
from appliance.host.machine_id import leads_here, primary_address
from appliance.host.shared_name import find_foreign
from appliance.problems import Severity
from appliance.rpc.methods import GET_STATUS
from appliance.util.addresses import DEFAULT_PORTS, split_address
from appliance.util.mqtt_address import parse_broker
from appliance.util.shell import shell_command
from raftberry.v1 import cluster_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.endpoints import LOCAL_SOCKET, UNIX_PREFIX

COLUMNS: Final = ("harm", "what", "found", "advice")
PEER_TIMEOUT_S: Final = 2.0
"""A peer that does not accept a TCP connection in this time is reported as unreachable."""

SLOW_PEER_S: Final = 0.05
"""A slower TCP handshake is reported. It takes one round trip, as each commit does."""

OF_DATA_DIRECTORY: Final = frozenset({"filesystem", "disk", "space", "permissions", "page size"})
"""The findings about the place of a data directory."""


class Scope(Enum):
    """The place of a node: configured here (SERVICE), also on this machine (NEIGHBOUR), or elsewhere (REMOTE)."""

    SERVICE = 0
    NEIGHBOUR = 1
    REMOTE = 2


def scope_of(endpoint: str, config: Config) -> Scope:
    """Return whether an endpoint is this machine's service, another local node, or remote.

    An unknown name is remote.
    """
    settled = config.listening("")
    if endpoint.startswith(UNIX_PREFIX):
        is_service = endpoint.removeprefix(UNIX_PREFIX) in (str(LOCAL_SOCKET), config.client.socket)
        return Scope.SERVICE if is_service else Scope.NEIGHBOUR
    host, port = split_address(endpoint, what="--endpoint")
    if not leads_here(host):
        return Scope.REMOTE
    _, own_port = split_address(settled.client.address, what="client.address")
    return Scope.SERVICE if port == own_port else Scope.NEIGHBOUR


@click.command()
@click.option("--data", metavar="DIR", help="Data directory.  [default: as configured]")
@click.option("--all", "show_all", is_flag=True, help="Also show the checks that passed.")
@click.option(
    "--bundle",
    type=OutputFile(),
    help="Write a support bundle to this .tar.gz: findings, status, settings and log, without secrets.",
)
@pass_connection
@output_option
def doctor(connection: Connection, data: str | None, show_all: bool, bundle: Path | None, output: str) -> int:
    """Check this machine, its network and its node, and say what to change, most harmful first.

    Exit status 1 if something may lose data or stop the node.

    \b
    Example: raftberry doctor --bundle support.tar.gz
    """
    findings: list[Finding] = []
    config = _configuration(findings, data)
    endpoint = connection.endpoints[0]
    scope = scope_of(endpoint, config)
    if scope is Scope.REMOTE:
        note(f"{endpoint} is another machine: type `raftberry doctor` there to have that machine looked at")
    else:
        has_data = scope is Scope.SERVICE or data is not None
        findings += [
            finding
            for finding in check_machine(config.data)
            if has_data or finding.what not in OF_DATA_DIRECTORY
        ]
    responses = list(_check_node(connection))
    cluster_id = _cluster_id(connection)
    findings += responses
    if scope is Scope.SERVICE:
        is_served = not any(finding.what == "node" and finding.harm is Harm.STOPS for finding in responses)
        findings += _check_ports(config, is_served=is_served)
        findings += check_shared_name(config, cluster_id)
        findings += check_passwords(CONFIGURATION_DIRECTORY)
    findings.sort(key=lambda finding: finding.harm)
    shown = [finding for finding in findings if show_all or finding.harm is not Harm.NONE]
    emit_fitted([_row(finding) for finding in shown], COLUMNS, output, narrow=COLUMNS)
    sys.stdout.flush()
    if bundle is not None:
        _save_bundle(bundle, connection, config, findings)
    if not shown:
        note(f"nothing to change: {len(findings)} checks were well; see them with --all")
    return EXIT_ERROR if any(finding.harm <= Harm.STOPS for finding in findings) else EXIT_OK


def _save_bundle(path: Path, connection: Connection, config: Config, findings: list[Finding]) -> None:
    """Write the support bundle, and say if its log is incomplete."""
    gap = log_gap()
    log = "\n".join(filter(None, (gap, system_log())))
    with path.open("wb") as file:
        rows = [_row(finding) for finding in findings]
        write_bundle(file, connection, rows, configuration=configuration_text(config), log=log)
    note(f"wrote {path}: read it before you send it to somebody")
    if gap:
        note(gap)


@click.command("bundle-for-node")
@pass_connection
def bundle_for_node(connection: Connection) -> None:
    """Print the support bundle for the dashboard. The node gives its configuration and its log as JSON on stdin."""
    given = json.load(sys.stdin.buffer)
    # The service's sandbox hides most of the machine, so checks of the machine would be wrong.
    findings = [_row(finding) for finding in _check_node(connection)]
    write_bundle(
        sys.stdout.buffer, connection, findings, configuration=given["configuration"], log=given["log"]
    )


def _configuration(findings: list[Finding], data: str | None) -> Config:
    flags = {"storage.data": data}
    try:
        return load(path=None, environment=os.environ, flags=flags)
    except ConfigurationError as error:
        if isinstance(error.__cause__, PermissionError):
            finding = Finding(Harm.UNKNOWN, "configuration", str(error), "run doctor with sudo")
        else:
            finding = Finding(Harm.STOPS, "configuration", str(error), "correct it: the node does not start")
        findings.append(finding)
        return load(path=Path(os.devnull), environment={}, flags=flags)


def _check_node(connection: Connection) -> Iterator[Finding]:
    """Yield findings about the node, and whether its peers can be reached from here."""
    try:
        status = connection.call(GET_STATUS, cluster_pb2.GetStatusRequest())
    except RaftberryError as error:
        start = container.advice(
            installed="systemctl start raftberry", in_container="docker restart raftberry"
        )
        yield Finding(Harm.STOPS, "node", str(error), f"if it does not run: {start}")
        return
    yield Finding(Harm.NONE, "node", f"{status.name} runs version {status.version}")
    if status.version != __version__:
        yield Finding(
            Harm.SLOWS,
            "version",
            f"the node runs {status.version}, this command is {__version__}",
            "restart the node",
        )
    yield check_certificate(status.certificate_expires_unix_nano, time.time_ns())
    if status.address_holder:
        yield Finding(Harm.NONE, "address", f"{status.address_holder} holds {status.shared_address}")
    elif status.shared_address:
        found = f"no node holds {status.shared_address}: devices that use it reach none"
        yield Finding(Harm.STOPS, "address", found, "`raftberry address` says why")
    urgent = {
        problem.text
        for problem in status.problems
        if problem.severity in (Severity.OUTAGE, Severity.CRITICAL)
    }
    for alarm in status.alarms:
        yield Finding(
            Harm.STOPS if not status.has_quorum else Harm.URGENT if alarm in urgent else Harm.SLOWS,
            "alarm",
            alarm,
            f"see {manual.locate_page('docs/reference/problems.md')}",
        )
    for peer in status.peers:
        if peer.name != status.name:
            yield check_peer(peer.name, peer.peer_address, is_voter=peer.voter)
            for setting in peer.differing_settings:
                yield Finding(
                    Harm.SLOWS,
                    "settings",
                    f"{setting} on {peer.name} is not the same as on {status.name}",
                    "set it alike on all nodes and restart them: any may lead",
                )


def _check_ports(config: Config, *, is_served: bool) -> Iterator[Finding]:
    settled = config.listening("")
    for purpose in DEFAULT_PORTS:
        address: str = getattr(settled, purpose).address
        _, port = split_address(address, what=f"{purpose}.address")
        yield check_port(purpose, port, is_served=is_served)


def _cluster_id(connection: Connection) -> str:
    try:
        return connection.call(GET_STATUS, cluster_pb2.GetStatusRequest()).cluster_id
    except RaftberryError:
        return ""


def check_shared_name(config: Config, cluster_id: str) -> Iterator[Finding]:
    """Yield a finding on whether another cluster in the network answers to the same name."""
    name = config.node.shared_name
    address = primary_address()
    if not name or not address or not cluster_id:
        return
    try:
        foreign = asyncio.run(find_foreign(name, cluster_id, address))
    except OSError as error:
        yield Finding(Harm.SLOWS, "name", f"{name}.local: {error}", "open UDP port 5353, for mDNS")
        return
    if foreign:
        yield Finding(
            Harm.SLOWS,
            "name",
            f"{name}.local also leads to {', '.join(foreign)}, outside this cluster",
            "give each cluster a name of its own: node.shared_name, on all its nodes",
        )
    else:
        yield Finding(Harm.NONE, "name", f"nobody else answers to {name}.local")


def check_passwords(directory: Path) -> Iterator[Finding]:
    """Yield a finding for each file with the broker's password that all users may read."""
    for file in sorted([*directory.glob("*.toml"), *directory.glob("conf.d/*.toml")]):
        try:
            is_open = bool(file.stat().st_mode & stat.S_IROTH)
            url = tomllib.loads(file.read_text("utf-8-sig")).get("mqtt", {}).get("url", "")
            has_password = bool(url and parse_broker(url).password)
        except (OSError, ValueError, AttributeError):
            # Not readable, or refused: the finding about the configuration says so.
            continue
        if has_password and is_open:
            yield Finding(
                Harm.SLOWS,
                "password",
                f"everybody on this machine may read the MQTT broker's password in {file}",
                f"{shell_command('sudo chgrp raftberry', file)} && {shell_command('sudo chmod 0640', file)}",
            )


def check_peer(name: str, address: str, *, is_voter: bool = True) -> Finding:
    """Time a TCP connection to a peer, and return a finding. A learner matters less, since no write waits for it."""
    try:
        host, port = split_address(address, what=f"the address of {name}")
        with socket.create_connection((host, port), timeout=PEER_TIMEOUT_S) as first:
            family, resolved = first.family, first.getpeername()
        # The second connection is timed, because no write waits for the look-up of a name.
        with socket.socket(family) as second:
            second.settimeout(PEER_TIMEOUT_S)
            began_s = time.perf_counter()
            second.connect(resolved)
    except (OSError, ConfigurationError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        return Finding(
            Harm.STOPS if is_voter else Harm.SLOWS,
            "network",
            f"{name} at {address}: {reason}",
            "check its power, its cable and firewalls between",
        )
    took_s = time.perf_counter() - began_s
    found = f"{name} at {address}: connected in {took_s * 1000:.1f} ms"
    if is_voter and took_s > SLOW_PEER_S:
        return Finding(Harm.SLOWS, "network", found, "every write waits for it; prefer a cable to Wi-Fi")
    return Finding(Harm.NONE, "network", found)


def _row(finding: Finding) -> Row:
    return {
        "harm": finding.harm.name.lower().replace("_", " ") if finding.harm is not Harm.NONE else "well",
        "what": finding.what,
        "found": finding.found,
        "advice": finding.advice,
    }
