"""Standby: the serving phases in which no node runs, as during a join, a quarantine, or after a removal.

Invariant: the ports report the status and the reason, and take no write. Called by serve.py; loop thread.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Coroutine
from contextlib import aclosing
from functools import partial
from typing import NoReturn, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from appliance import __version__
from appliance.api.server import ClientServer
from appliance.api.services.join import Applicant, JoinService
from appliance.config.dump import configuration_text
from appliance.config.load import Config
from appliance.daemon.announcing import announcing
from appliance.daemon.assembly import Serving
from appliance.daemon.client_ports import client_credentials, local_socket, make_local_server
from appliance.daemon.lifecycle import Lifecycle
from appliance.daemon.moved_board import MovedBoard
from appliance.daemon.name_clash import NameClash
from appliance.daemon.peer_search import searching
from appliance.daemon.standby_backups import StandbyBackups
from appliance.daemon.systemd import notifying_systemd
from appliance.daemon.web_port import open_web
from appliance.errors import (
    NoLeader,
    OnOtherMachine,
    WrittenByNewer,
)
from appliance.host.machine_id import machine_id
from appliance.host.start_timeout import more_time
from appliance.model import Role, hex_id
from appliance.node.access.access import Access
from appliance.node.membership.search import PeerSearch
from appliance.node.standby import StandbyNode
from appliance.node.status.report import REJOIN
from appliance.replication.advice import salvage_advice
from appliance.replication.membership.hints import Hints
from appliance.replication.status import NodeStatus, Problem, with_problems
from appliance.security.kept import restore_advice
from appliance.state import StateMachine
from appliance.times.clock import system_clock
from appliance.web.process_info import ProcessInfo

log = logging.getLogger(__name__)

Result = TypeVar("Result")

REFUSAL_GRACE_S = 1.0
"""The grace period at a stop. A refused write is known to have had no effect, and a cancelled one is not."""


class _NoAdmission(Struct, frozen=True):
    """Gives out the CA, which a client with only a token fetches from the first node that answers."""

    authority_pem: bytes
    peer_address: str

    async def admit(self, applicant: Applicant, *, deadline_ns: int) -> NoReturn:
        raise NoLeader("that node takes no part in a cluster now, and admits nobody")


def standby_status(lifecycle: Lifecycle, role: Role, reason: str) -> NodeStatus:
    """Return the status of a node that stands by in `role`, with `reason` as its only problem."""
    identity = lifecycle.serving.directory.identity if lifecycle.serving else None
    status = NodeStatus(
        name=lifecycle.config.node.name,
        role=role,
        member_id=hex_id(identity.member_id) if identity else "",
        cluster_id=hex_id(identity.cluster_id) if identity and identity.cluster_id else "",
        version=__version__,
    )
    return with_problems(status, [Problem(role.value, reason)])


async def stand_by(
    lifecycle: Lifecycle,
    config: Config,
    status: NodeStatus,
    advice: Callable[[], str] | None = None,
    card: StateMachine | None = None,
    hints: Hints | None = None,
    checked_bytes: Callable[[], int] = int,
) -> None:
    """Serve the status on all ports, and backups on the local socket, until the phase ends. Refuse everything else.

    `advice` returns a changing text to append to the status' problem. `card` is the state on a moved SD card: its
    logins and tokens are valid, and the dashboard shows its latest values. `hints` takes the addresses that the owner
    gives by `members update`. `checked_bytes` returns the progress of a starting node.
    """
    # A starting node is not ready, cannot date wired readings yet, and another thread has its files.
    is_starting = status.role is Role.STARTING
    if not is_starting:
        lifecycle.wired.begin()
    status = lifecycle.wired.fill_in(status)
    assert status.problems, "a node that stands by says why"
    cause = status.problems[0]

    def problems() -> list[Problem]:
        text = cause.text if advice is None else f"{cause.text}; {advice()}"
        return [replace(cause, text=text), *lifecycle.spool_keeper.standby_problems()]

    node = StandbyNode(status, problems=problems, state=card, checked_bytes=checked_bytes)
    backups = StandbyBackups(config.data, lifecycle.serving.directory if lifecycle.serving else None)
    trust = lifecycle.serving.trust if lifecycle.serving else None
    access = Access(
        lambda: node.state.access,
        system_clock,
        is_token_required=bool(trust and trust.is_token_required),
        trusts_everybody=config.trusts_everybody,
        knows_tokens=lambda: card is not None,
        is_removed=status.role is Role.REMOVED,
    )
    # A joining node has closed its old ports and does not know the new ones yet. It answers on loopback.
    local_config = config.listening("")
    client = ClientServer(
        node,
        local_config.client.address,
        credentials=client_credentials(trust),
        access=access,
        extras=(JoinService(_NoAdmission(trust.authority_pem(), config.advertised_peer_address)),)
        if trust and trust.is_secured
        else (),
    )
    own_backup = None if is_starting else backups.stream
    local_server = make_local_server(
        lifecycle, config, StandbyNode(status, own_backup, problems, hints=hints, checked_bytes=checked_bytes)
    )
    async with aclosing(backups), local_socket(config, local_server):
        try:
            process_info = ProcessInfo(
                local_config.data,
                client.tally,
                trust.certificate_ends if trust else dict,
                trust.authority_pem if trust else bytes,
                local_socket=config.client.socket,
                configuration=configuration_text(config),
            )
            web = open_web(local_config, node, process_info, access, tls=trust.web_tls() if trust else None)
            async with web:
                await client.start()
                if not is_starting:
                    lifecycle.notifier.ready(cause.text)
                with notifying_systemd(lifecycle.notifier, lambda: problems()[0].text):
                    await lifecycle.stopped.wait()
        finally:
            await client.stop(grace=REFUSAL_GRACE_S)


async def stand_by_during(
    lifecycle: Lifecycle,
    config: Config,
    work: Coroutine[None, None, Result],
    role: Role,
    reason: str,
    hints: Hints | None = None,
    advice: Callable[[], str] | None = None,
    checked_bytes: Callable[[], int] = int,
) -> Result | None:
    """Run `work` while standing by in `role`. Return its result, or None if the phase ends first.

    Errors of `work` and of the ports are raised.
    """
    working = asyncio.create_task(work)
    status = standby_status(lifecycle, role, reason)
    standing = asyncio.create_task(
        stand_by(lifecycle, config, status, advice, hints=hints, checked_bytes=checked_bytes)
    )
    await asyncio.wait({working, standing}, return_when=asyncio.FIRST_COMPLETED)
    for task in (working, standing):
        task.cancel()
    await asyncio.wait({working, standing})
    if not working.cancelled():
        return working.result()
    if not standing.cancelled():
        standing.result()
    return None


async def stand_by_in_quarantine(lifecycle: Lifecycle, doubt: str) -> None:
    """Stand by as quarantined because the data directory cannot be opened, and notify the alarm targets.

    No rebuild is requested: the directory may be another node's, or what remains of an only copy.
    """
    reason = (
        f"quarantined: {doubt}. If no other node has its readings, {salvage_advice(lifecycle.config.data)}, "
        f"and {restore_advice(lifecycle.config.data)} continues with that. Otherwise, {REJOIN}"
    )
    log.critical("%s", reason)
    lifecycle.notify_quarantine(reason)
    await stand_by(lifecycle, lifecycle.config, standby_status(lifecycle, Role.QUARANTINED, reason))


async def wait_in_other_board(lifecycle: Lifecycle, serving: Serving, moved: OnOtherMachine) -> None:
    """Stand by on an SD card in another board, until roll calls decide that it is rebuilt, votes again or stays out."""
    log.critical("quarantined: %s", moved)
    status = standby_status(lifecycle, Role.QUARANTINED, f"quarantined: {moved}")
    try:
        with more_time(lifecycle.notifier, "reading the card of another board"):
            board = MovedBoard(serving, machine_id(), lifecycle.restart)
    except WrittenByNewer as error:
        await stand_by(lifecycle, serving.config, status, partial(str, error))
        return
    lifecycle.card_hints = board.member.hints
    lifecycle.moved_board = board
    config = serving.config
    identity = serving.directory.identity
    search = PeerSearch(identity.member_id, board.member.hints)
    is_searching = serving.trust.is_secured and not serving.directory.removed_reason
    try:
        async with (
            announcing(
                config,
                status.cluster_id,
                NameClash(config.node.shared_name, status.cluster_id, time.monotonic),
                should_announce=lambda: board.has_shared_name,
                # Nothing is stored here, so a cluster that has the name keeps it.
                has_readings=lambda: False,
                is_card=True,
            ),
            searching(config, identity.cluster_id, search, is_secured=is_searching),
            asyncio.TaskGroup() as group,
        ):
            calling = group.create_task(board.run())
            await stand_by(lifecycle, config, status, lambda: board.advice, board.state, search.hints)
            calling.cancel()
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    finally:
        lifecycle.moved_board = None
        lifecycle.last_notes = asyncio.create_task(board.finish_notes())
