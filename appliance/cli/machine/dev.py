"""dev: a cluster of real node processes on this machine."""

from __future__ import annotations

import asyncio
import signal
import threading
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import click

from appliance.cli.common import note
from appliance.errors import ConfigurationError, RaftberryError
from appliance.host.listening import listening_sockets
from appliance.host.processor.libraries import require_library
from appliance.rpc.methods import CREATE_LOGIN
from appliance.tools.supervisor import (
    PORTS_PER_NODE,
    NodePlan,
    Supervisor,
    node_arguments,
    own_executable,
    plan_nodes,
)
from appliance.util.addresses import SOCKET_NAME
from appliance.util.plural import counted
from appliance.util.shell import shell_word
from raftberry.v1 import login_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.endpoints import DEFAULT_ENDPOINT, UNIX_PREFIX, dev_socket_linked
from raftberry_grpc.spools import marked_as_dev_cluster

DEFAULT_DATA = "~/.local/state/raftberry/dev"

# The login link needs a leader. It is requested every LINK_RETRY_S, each time with a timeout of LINK_ATTEMPT_S, and for
# up to LINK_WITHIN_S, which leaves a slow machine time to start all nodes.
LINK_WITHIN_S = 120.0
LINK_ATTEMPT_S = 5.0
LINK_RETRY_S = 0.5


@click.command()
@click.option("--nodes", type=click.IntRange(1, 9), default=3, show_default=True, help="Number of nodes.")
@click.option(
    "--data",
    type=click.Path(file_okay=False, path_type=Path),
    default=DEFAULT_DATA,
    show_default=True,
    help="Directory that holds the data directories of the nodes.",
)
@click.option(
    "--base-port",
    type=click.IntRange(1024, 65_000),
    default=7440,
    show_default=True,
    help="The first node's port for clients. The next four are for peers, the dashboard, MQTT, and MQTT with TLS. "
    f"Each further node's ports are {PORTS_PER_NODE} higher.",
)
def dev(nodes: int, data: Path, base_port: int) -> None:
    """Run a cluster on this machine, for trying and testing.

    Each node is a process of its own, and is restarted when it dies. Ctrl-C stops them all.

    \b
    Example: raftberry dev --nodes 3 --data /tmp/raftberry
    """
    # Otherwise each node would refuse to start, again and again.
    require_library("pcodec")
    data = data.expanduser().absolute()
    plans = plan_nodes(nodes, base_port=base_port, data=data)
    _check_ports(plans)
    data.mkdir(parents=True, exist_ok=True, mode=0o700)
    with ExitStack() as stack:
        for plan in plans:
            stack.enter_context(marked_as_dev_cluster([plan.client_address, plan.web_address]))
        if plans[0].client_address == DEFAULT_ENDPOINT:
            try:
                stack.enter_context(dev_socket_linked(plans[0].data / SOCKET_NAME))
            except OSError as error:
                note(f"warning: commands will not find this cluster's local socket automatically: {error}")
        click.echo(_introduction(plans, data))
        asyncio.run(_supervise(plans))


def _check_ports(plans: Sequence[NodePlan]) -> None:
    """Raise if a node's port is in use. That node would restart for ever, and commands would reach another cluster."""
    for plan in plans:
        for address in (plan.client_address, plan.peer_address, plan.web_address):
            try:
                for listener in listening_sockets(address, backlog=1):
                    listener.close()
            except OSError as error:
                raise ConfigurationError(
                    f"{plan.name} cannot listen on {address}: {error.strerror}. Nothing was started. Stop the "
                    "program that has this port, such as an installed node, or choose others with --base-port"
                ) from error


async def _supervise(plans: Sequence[NodePlan]) -> None:
    executable = own_executable()
    commands = {plan.name: [*executable, *node_arguments(plan, plans)] for plan in plans}
    supervisor = Supervisor(commands, show=click.echo)
    loop = asyncio.get_running_loop()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        loop.add_signal_handler(number, supervisor.stop)
    # A daemon thread does not delay the end, if the nodes never answer.
    threading.Thread(target=_show_login_link, args=(plans[0],), daemon=True).start()
    await supervisor.run()


def _show_login_link(plan: NodePlan) -> None:
    """Retry until the new cluster creates an owner's login link, and print it."""
    endpoint = f"{UNIX_PREFIX}{plan.data / SOCKET_NAME}"
    end = time.monotonic() + LINK_WITHIN_S
    while True:
        time.sleep(LINK_RETRY_S)
        try:
            with Connection([endpoint], timeout_s=LINK_ATTEMPT_S) as connection:
                link = connection.call(CREATE_LOGIN, login_pb2.CreateLoginRequest(), is_repeatable=False).link
        except RaftberryError as error:
            if time.monotonic() < end:
                continue
            click.echo(f"No link to log in as owner was made: {error}")
        else:
            click.echo(
                f"Log in as owner, once, within ten minutes: {link}\n"
                f"  raftberry login -e {shell_word(endpoint)}    makes another link"
            )
        return


def _introduction(plans: Sequence[NodePlan], data: Path) -> str:
    # Unlike the ports, the sockets also take the owner's commands, such as `login`.
    endpoints = ",".join(f"{UNIX_PREFIX}{plan.data / SOCKET_NAME}" for plan in plans)
    lines = [f"{counted(len(plans), 'node', 'nodes')} on this machine, data in {data}"]
    for plan in plans:
        lines.append(
            f"  {plan.name}  clients {plan.client_address}  peers {plan.peer_address}  web {plan.web_address}"
            f"  mqtt {plan.broker_address}"
        )
    lines += [
        "Try next, in another terminal:",
        f"  export RAFTBERRY_ENDPOINTS={shell_word(endpoints)}",
        "  raftberry sensor                  stream this machine's sensors",
        "  raftberry status --live           who leads, rates, lag",
        f"  http://{plans[0].web_address}/           the dashboard, in a browser",
        "  raftberry watch                   readings as they are committed",
        "  raftberry mqtt broker on          an MQTT broker; it says which node serves",
        "  kill -STOP PROCESS                pauses a node below, until kill -CONT",
        "  kill -9 PROCESS                   of any node below; nothing acknowledged is lost",
        "",
    ]
    return "\n".join(lines)
