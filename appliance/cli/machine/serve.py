"""serve: runs one node in the foreground until SIGTERM or SIGINT."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path

import click
import uvloop

from appliance.config.load import LOG_LEVELS, load
from appliance.daemon.serve import serve as run_node


@click.command()
@click.option(
    "--config",
    "config_file",
    type=click.Path(path_type=Path),
    help="Read only this configuration file.  [default: /etc/raftberry/raftberry.toml, then "
    "/etc/raftberry/conf.d/*.toml]",
)
@click.option("--name", help="Name of this node, unique in the cluster.  [default: the host name]")
@click.option("--data", metavar="DIR", help="Data directory.  [default: /var/lib/raftberry]")
@click.option(
    "--client-address",
    metavar="HOST:PORT",
    help="Address for gRPC clients and commands.  [default: 127.0.0.1:7440]",
)
@click.option(
    "--peer-address", metavar="HOST:PORT", help="Address for other nodes.  [default: 127.0.0.1:7441]"
)
@click.option(
    "--web-address",
    metavar="HOST:PORT",
    help="Address for the dashboard, HTTP and metrics.  [default: 127.0.0.1:7442]",
)
@click.option(
    "--broker-address",
    metavar="HOST:PORT",
    help="Address for MQTT, while the broker is on.  [default: 127.0.0.1:1883]",
)
@click.option(
    "--broker-tls-address", metavar="HOST:PORT", help="Address for MQTT with TLS.  [default: 127.0.0.1:8883]"
)
@click.option(
    "--initial-members",
    metavar="NAME=HOST:PORT,...",
    help="The nodes that bootstrap the cluster, with their peer addresses.  [default: this node alone]",
)
@click.option(
    "--insecure", is_flag=True, default=None, help="Allow listening on the network without encryption."
)
@click.option(
    "--trust-loopback",
    is_flag=True,
    default=None,
    help="Let every account of this machine manage the node without a token, as in a trial.",
)
@click.option(
    "--log-level",
    type=click.Choice(LOG_LEVELS),
    help="The least important level that is logged.  [default: info]",
)
def serve(
    config_file: Path | None,
    name: str | None,
    data: str | None,
    client_address: str | None,
    peer_address: str | None,
    web_address: str | None,
    broker_address: str | None,
    broker_tls_address: str | None,
    initial_members: str | None,
    insecure: bool | None,
    trust_loopback: bool | None,
    log_level: str | None,
) -> int:
    """Run one node in the foreground.

    Flags override the environment variables RAFTBERRY_SECTION__KEY, which override the configuration files.

    \b
    Example: raftberry serve --name pi-1 --data /var/lib/raftberry
    """
    read = partial(
        load,
        path=config_file,
        environment=os.environ,
        flags={
            "node.name": name,
            "storage.data": data,
            "client.address": client_address,
            "peer.address": peer_address,
            "web.address": web_address,
            "broker.address": broker_address,
            "broker.tls_address": broker_tls_address,
            "cluster.initial_members": initial_members,
            "security.insecure": insecure,
            "security.trust_loopback": trust_loopback,
            "log.level": log_level,
        },
    )
    failpoint = os.environ.get("RAFTBERRY_FAILPOINT", "")
    return uvloop.run(run_node(read(), failpoint=failpoint, read_again=read))
