"""Runs a node from start to stop, for `raftberry serve`.

0. An unfinished join is completed first, also after a power cut (joining.py).
1. The data directory is opened and locked, or refused. An unused node may start anew first (founding/).
2. The peer port opens. In a new cluster, the founders find each other.
3. Journal and store are checked (data_files/) and recovered. A node that finds damage serves only its status.
4. The web and the client port open, and peers are dialled. systemd gets READY=1 when the committed log is applied.
5. On SIGTERM the received MQTT messages are stored, leadership is transferred, a checkpoint is written, and the ports
   are closed.

These steps are one *serving phase*. When the ports must change (invite, join, a new address), the process begins
another.
"""

from __future__ import annotations

import asyncio
import faulthandler
import logging
import signal
import sys
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial

from appliance.api.server import UNIX_PREFIX, ClientServer
from appliance.api.services import join
from appliance.config.dump import configuration_text
from appliance.config.load import Config
from appliance.daemon import preloading  # noqa: F401 - it only imports
from appliance.daemon.admission import MemberAdmission
from appliance.daemon.announcing import announcing
from appliance.daemon.assembly import Parts, Serving, addresses_of, assemble, end_process, node_options
from appliance.daemon.background import background_task, joined_task
from appliance.daemon.backups.keeper import BackupKeeper
from appliance.daemon.card_wear import counting_wear
from appliance.daemon.client_ports import client_credentials, local_socket, lock_tokens, make_local_server
from appliance.daemon.dashboard_link import own_url
from appliance.daemon.data_files.maps import map_sizes, needs_larger_maps, remapping_listener
from appliance.daemon.data_files.mending import check_old_log, mend_log
from appliance.daemon.data_files.old_log import trim_old_entry
from appliance.daemon.data_files.start_check import check_files, is_check_long, scrub_older_data
from appliance.daemon.disk_watch import watching_disk
from appliance.daemon.diverged import stand_by_diverged
from appliance.daemon.founding.preparing import check_configuration_read, give_up_if_expendable, take_secret
from appliance.daemon.founding.waiting import wait_for_cluster
from appliance.daemon.heap_watch import HeapWatch
from appliance.daemon.joining import Intent, complete, forget_intent, read_intent, save_wired_readings
from appliance.daemon.lifecycle import Lifecycle
from appliance.daemon.own_addresses import AddressFollower, move_advertised
from appliance.daemon.peer_search import searching
from appliance.daemon.port_security import Trust
from appliance.daemon.rivals import Rivals
from appliance.daemon.shared_address import address_service
from appliance.daemon.standby_notes import notify_last_loss
from appliance.daemon.standing_by import (
    stand_by,
    stand_by_during,
    stand_by_in_quarantine,
    standby_status,
    wait_in_other_board,
)
from appliance.daemon.systemd import Reload, StatusLine, hang_of, notifying_systemd, slow_commit_of
from appliance.daemon.web_port import make_observing, open_web
from appliance.errors import (
    CorruptData,
    DataDirectoryRefused,
    InDoubt,
    OnOtherMachine,
    RaftberryError,
    WrittenByNewer,
)
from appliance.forward.auto.keeper import ForwardingKeeper
from appliance.host.journald import configure_logging
from appliance.host.machine_id import machine_id
from appliance.host.memory import bound_memory
from appliance.host.networks import own_addresses
from appliance.host.notify import from_environment as notifier_from_environment
from appliance.host.start_timeout import more_time
from appliance.model import Role, hex_id
from appliance.node.access.access import Access
from appliance.node.failpoints import Failpoints
from appliance.node.membership.search import PeerSearch
from appliance.node.recovery.jump import jump_ahead
from appliance.node.recovery.old_data import refuse_old_directory
from appliance.node.recovery.own_member import record_location
from appliance.node.recovery.roll_call import RollCall, knowledge_of
from appliance.node.status.report import REUSE
from appliance.node.waiting import wait_until
from appliance.peers.founding import Founder, FoundingDesk, decide_founding
from appliance.peers.founding_exchange import found_cluster
from appliance.peers.server import PeerServer
from appliance.replication.advice import salvage_advice
from appliance.replication.options import NodeOptions
from appliance.security.keyring import Keyring
from appliance.storage.directory import DataDirectory, finish_restore
from appliance.storage.identity import stored_name
from appliance.storage.lmdb_files import CheckDepth
from appliance.times.clock import system_clock, system_random
from appliance.web.devices_port import open_devices
from appliance.web.process_info import ProcessInfo

log = logging.getLogger(__name__)

GIL_SWITCH_INTERVAL_S = 0.000_5
"""The longest time for which a busy loop delays the committer, and with it every acknowledgement. Python's is 5 ms."""

STOP_BOUND_NS = 5_000_000_000
"""The limit for a leadership transfer at the stop. It takes two round trips, or fails without a majority."""


async def serve(
    config: Config, *, failpoint: str = "", read_again: Callable[[], Config] | None = None
) -> int:
    """Run a node until SIGTERM or SIGINT and return the exit status.

    Under systemd, SIGHUP calls `read_again`. Otherwise it stops the node.
    Raises DataDirectoryRefused and ConfigurationError before any port serves clients.
    """
    configure_logging(config.log.level)
    # When the watchdog sends SIGABRT, the journal shows the stack of every thread.
    faulthandler.enable()
    # The threads keep Linux's usual scheduling policy. SCHED_BATCH would save about a tenth of the CPU, but make
    # writes several times slower where other programs keep all cores busy.
    sys.setswitchinterval(GIL_SWITCH_INTERVAL_S)
    bound_memory()
    # The keys and a pending join are read before the directory is opened.
    finish_restore(config.data)
    lifecycle = Lifecycle(
        config, system_random(), notifier_from_environment(), read_again or (lambda: config)
    )
    failpoints = Failpoints(failpoint, lifecycle.rng) if failpoint else None
    _prepare_loop(lifecycle.end)
    _stop_on_hangup(lifecycle)
    if lifecycle.notifier.is_active:
        # A renewal may reload a node that stands by, which the signal would otherwise kill.
        asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, _reload_certificates, lifecycle)
    try:
        async with lifecycle.wired.sampling():
            await _run_phases(lifecycle, failpoints)
    finally:
        lost_count = await lifecycle.spool_keeper.close()
    # Not after an error: systemd would start the node again and again, with a message each time.
    if lost_count:
        await notify_last_loss(config.data, config.node.name, lost_count, config.web.url)
    return 0


async def _run_phases(lifecycle: Lifecycle, failpoints: Failpoints | None) -> None:
    """Run one serving phase after another, until the process is asked to stop."""
    while not lifecycle.is_ending:
        lifecycle.begin()
        if await _finish_pending_join(lifecycle):
            try:
                await _serve_own_directory(lifecycle, failpoints)
            except OnOtherMachine as error:
                if not lifecycle.adopt_card():
                    await _serve_moved_card(lifecycle, error)
            except InDoubt as error:
                await stand_by_in_quarantine(lifecycle, str(error))


async def _finish_pending_join(lifecycle: Lifecycle) -> bool:
    """Continue an unfinished join or rebuild, if there is one. Return whether the data directory may be opened now.

    False means that a standby phase has run instead, so the caller must check again or stop.
    """
    intent = read_intent(lifecycle.config.data)
    if intent is None or (intent.is_moved and not intent.answer):
        return True
    if intent.answer:
        if intent.carries_wired and not await _save_wired(lifecycle, intent):
            return False
        complete(lifecycle.config, intent, machine_id())
        lifecycle.config = lifecycle.config.named(intent.name)
        return True
    if intent.is_rebuild:
        reason = (
            "quarantined: this node is in doubt about its data, and asks its peers to rebuild it until they have a "
            "majority and do; nothing is given up before. If no other node is intact, "
            f"{salvage_advice(lifecycle.config.data)}"
        )
        if not lifecycle.has_served:
            lifecycle.notify_quarantine(reason)
        rebuilder = lifecycle.start_rebuilder(intent)
        refusal = await stand_by_during(
            lifecycle, lifecycle.config, rebuilder.run(), Role.QUARANTINED, reason, rebuilder.hints
        )
        lifecycle.rebuild_refusal = refusal or ""
    else:
        reason = f"joining the cluster of {intent.endpoint}; `raftberry join` shows how far it is, and --cancel ends it"
        joining = lifecycle.start_joiner(intent).run()
        lifecycle.end_joiner(
            await stand_by_during(lifecycle, lifecycle.config, joining, Role.JOINING, reason) or ""
        )
    return False


async def _save_wired(lifecycle: Lifecycle, intent: Intent) -> bool:
    """Save the wired sensors' readings for the new cluster, standing by meanwhile. Return False if stopped first."""

    async def save() -> str:
        await asyncio.to_thread(save_wired_readings, lifecycle.config, intent, machine_id())
        return "saved"

    reason = f"joining the cluster of {intent.endpoint}: saving the readings of wired sensors for it"
    return bool(await stand_by_during(lifecycle, lifecycle.config, save(), Role.JOINING, reason))


async def _serve_own_directory(lifecycle: Lifecycle, failpoints: Failpoints | None) -> None:
    """Run one serving phase, from opening the data directory to closing the ports. Raises as `_open_own` does."""
    with more_time(lifecycle.notifier, "looking whether this node is unused"):
        refuse_old_directory(lifecycle.config.data)
        give_up_if_expendable(lifecycle.config, machine_id())
    check_configuration_read(lifecycle.config)
    # Without a secret, a list has been checked against the present name.
    may_rename = lifecycle.config.cluster.secret_file or not lifecycle.config.cluster.initial_members
    if may_rename and not stored_name(lifecycle.config.data):
        lifecycle.config = lifecycle.config.named(lifecycle.config.new_name)
    with _open_own(lifecycle, lifecycle.config) as directory:
        record_location(directory)
        lifecycle.secret_problems = take_secret(lifecycle.config, directory.identity)
        for problem in lifecycle.secret_problems:
            log.error("%s", problem.text)
        config, keyring = await _follow_machine(lifecycle)
        _found_alone(config, directory, keyring)
        async with _serving(lifecycle, config, keyring, directory) as serving:
            if config.cluster.secret_file and not directory.identity.cluster_id:
                await wait_for_cluster(lifecycle, serving)
            else:
                await _serve_or_stand_by(lifecycle, serving, failpoints)


async def _serve_moved_card(lifecycle: Lifecycle, moved: OnOtherMachine) -> None:
    """Run one serving phase in standby, on a member's data directory that another machine has written."""
    config, keyring = await _follow_machine(lifecycle)
    with DataDirectory.open_as_found(config.data, depth_min=CheckDepth.RECENT) as directory:
        async with _serving(lifecycle, config, keyring, directory) as serving:
            if directory.diverged_reason:
                await stand_by_diverged(lifecycle, serving)
            else:
                await wait_in_other_board(lifecycle, serving, moved)


async def _follow_machine(lifecycle: Lifecycle) -> tuple[Config, Keyring]:
    """Update the advertised host to the machine's current name or address.

    Return the configuration with its addresses resolved, and the keyring.
    """
    keyring = Keyring(lifecycle.config.data)
    await lifecycle.follow_host_name(keyring)
    move_advertised(lifecycle.config, keyring, own_addresses())
    return lifecycle.config.listening(keyring.advertised_host), keyring


@asynccontextmanager
async def _serving(
    lifecycle: Lifecycle, config: Config, keyring: Keyring, directory: DataDirectory
) -> AsyncIterator[Serving]:
    """Open the spool, the certificates and the peer port for one serving phase, and yield its Serving.

    The machine's addresses are followed while the body runs.
    """
    with more_time(lifecycle.notifier, "reading the spool"):
        await lifecycle.spool_keeper.open()
    identity = directory.identity
    trust = Trust(config, keyring, identity)
    trust.prepare(identity.members)
    desk = FoundingDesk(config.node.name, identity.member_id, sorted(config.founders))
    if identity.cluster_id:
        # Also in standby: blank nodes would found a rival cluster with a member that answers as if it had none.
        desk.joined(identity.cluster_id, identity.members, identity.members_version)

    def expects_peers() -> bool:
        # Without certificates, any account of this machine could pose as a member of a node that has none.
        return trust.is_secured or config.trusts_everybody or len(directory.identity.members) != 1

    serving = Serving(
        config,
        lifecycle.config,
        trust,
        directory,
        desk,
        PeerServer(
            config.peer.address, desk.answer, credentials=trust.peer_credentials, expects_peers=expects_peers
        ),
        lifecycle.rng,
        lifecycle.stopped,
    )
    lifecycle.serving = serving
    await serving.peer_server.start()
    try:
        with background_task(AddressFollower(lifecycle.config, trust, lifecycle.restart).run()):
            yield serving
    finally:
        lifecycle.serving = None
        lifecycle.parts = None
        await serving.peer_server.stop()


def _open_own(lifecycle: Lifecycle, config: Config) -> DataDirectory:
    """Open the data directory of this machine. Raises OnOtherMachine, InDoubt and DataDirectoryRefused."""
    directory = DataDirectory.open(
        config.data,
        name=config.node.name,
        machine_id=machine_id(),
        founders=config.fixed_founders,
        draw_member_id=lambda: lifecycle.rng.getrandbits(64) or 1,
        options=map_sizes(config),
    )
    intent = read_intent(config.data)
    if intent is not None and intent.is_moved:
        # The card is back in its board, or may vote in this one.
        forget_intent(config.data)
    return directory


def _found_alone(config: Config, directory: DataDirectory, keyring: Keyring) -> None:
    """Found a cluster of one, with its CA, if the directory has no cluster and no other founder is configured.

    This happens before a port opens.
    """
    identity = directory.identity
    if identity.cluster_id == 0 and set(config.founders) == {config.node.name}:
        founding = decide_founding(Founder(config.node.name, identity.member_id, config.founders), {})
        assert founding is not None
        if not (config.security.insecure or config.cluster.secret_file):
            keyring.found(founding.cluster_id)
        directory.set_cluster(founding.cluster_id, founding.members, founding.version)
        log.info("founded cluster=%s members=1", hex_id(founding.cluster_id))


async def _serve_or_stand_by(lifecycle: Lifecycle, serving: Serving, failpoints: Failpoints | None) -> None:
    """Assemble and serve the node until the phase ends, or stand by if it is diverged, removed or damaged."""
    if serving.directory.diverged_reason:
        await stand_by_diverged(lifecycle, serving)
        return
    if serving.directory.removed_reason:
        reason = _report_removal(serving, serving.directory.removed_reason)
        await stand_by(lifecycle, serving.config, standby_status(lifecycle, Role.REMOVED, reason))
        return
    try:
        if serving.directory.quarantine_reason:
            raise DataDirectoryRefused(serving.directory.quarantine_reason)
        if not await _join_cluster(lifecycle, serving):
            return
        has_long_check = is_check_long(serving.directory)
        if has_long_check and not await check_files(lifecycle, serving):
            return
        if await check_old_log(lifecycle, serving):
            return
        with more_time(lifecycle.notifier, "recovering journal and store"):
            jump_ahead(serving.directory, time.time_ns())
            trim_old_entry(serving.directory.journal, serving.directory.store.checkpoint())
            parts = assemble(
                serving,
                lifecycle.spool_keeper.spool,
                failpoints,
                on_quarantined=lifecycle.rebuild_later,
                # A removed or diverged node stands by without links, so it disturbs no member.
                on_left=lifecycle.restart,
                restart_for_log=lifecycle.restart_for_log,
                remedy=lifecycle.remedy,
            )
    except (CorruptData, DataDirectoryRefused) as error:
        if isinstance(error, CorruptData) and await mend_log(lifecycle, serving, error):
            return
        reason = f"quarantined: {error}"
        # A directory that belongs to no cluster has nothing to rebuild or to save.
        if serving.directory.identity.cluster_id and not isinstance(error, WrittenByNewer):
            lifecycle.rebuild_later(str(error))
            reason = f"{reason}; {lifecycle.remedy()}"
        log.critical("%s", reason)
        lifecycle.notify_quarantine(reason)
        status = standby_status(lifecycle, Role.QUARANTINED, reason)
        await stand_by(lifecycle, serving.config, status)
        return
    if has_long_check:
        scrub_older_data(parts.core, serving.directory)
    await _serve_node(lifecycle, serving, parts)


def _report_removal(serving: Serving, reason: str) -> str:
    """Log and return the status text of a node that was removed from its cluster."""
    text = f"{reason} in {serving.directory.path}; {REUSE}"
    log.critical("%s", text)
    return text


async def _join_cluster(lifecycle: Lifecycle, serving: Serving) -> bool:
    """Found a cluster with the other initial members, unless the directory already belongs to one.

    Return False if the phase was stopped meanwhile.
    """
    directory = serving.directory
    config = serving.config
    identity = directory.identity
    if identity.cluster_id == 0:
        own = Founder(config.node.name, identity.member_id, config.founders)
        exchange = found_cluster(own, serving.desk, rng=serving.rng)
        reason = "waiting for the other initial members: no cluster exists yet"
        founding = await stand_by_during(lifecycle, config, exchange, Role.FOUNDING, reason)
        if founding is None:
            return False
        directory.set_cluster(founding.cluster_id, founding.members, founding.version)
        log.info("founded cluster=%s members=%d", hex_id(founding.cluster_id), len(founding.members))
        serving.desk.joined(founding.cluster_id, founding.members, founding.version)
    return True


async def _serve_node(lifecycle: Lifecycle, serving: Serving, parts: Parts) -> None:
    """Open the ports and background tasks of an assembled node, run it until the phase ends, and close them."""
    config = serving.config
    trust = serving.trust
    core = parts.core
    access = Access(
        lambda: core.state.access,
        core.cluster_clock,
        is_token_required=trust.is_token_required,
        trusts_everybody=config.trusts_everybody,
        knows_tokens=lambda: core.state.configuration.member(core.me.member_id) is not None,
        lock_tokens=lock_tokens(trust, core),
    )
    admission = MemberAdmission(config, core, parts.node, trust)
    client = ClientServer(
        parts.node,
        config.client.address,
        credentials=client_credentials(trust),
        access=access,
        fingerprint=trust.fingerprint,
        inviter=admission,
        extras=(join.JoinService(admission), address_service(config, parts.node)),
        # The Observing is made below, because it needs this server's tally.
        ask_peers=lambda names, timeout_s: observing.peer_statuses(names, timeout_s),  # noqa: PLW0108
        describe_broker=parts.broker.describe,
        ask_broker=parts.broker_calls.ask,
    )
    parts.node.other_problems.append(client.connections.problems)
    ingest = parts.ingest
    process_info = ProcessInfo(
        config.data,
        client.tally,
        trust.certificate_ends,
        trust.authority_pem,
        ingest,
        parts.source,
        parts.broker,
        partial(own_url, serving),
        local_socket=config.client.socket,
        configuration=configuration_text(config),
    )
    observing = make_observing(core, parts.node, parts.links, process_info)
    parts.upcalls.on_observing = observing.on_frame
    serving.peer_server.answer_authority = trust.authority_for(lambda member: member in core.members)
    serving.peer_server.answer_replace = admission.replace
    rivals = Rivals(core, serving.desk, trust.peer_credentials, config.cluster.initial_members)
    serving.peer_server.answer_found = rivals.answer
    parts.node.other_problems.append(rivals.problems)
    roll_call = RollCall(core.me.cluster_id, system_clock, partial(knowledge_of, core))
    serving.peer_server.answer_roll_call = roll_call.answer
    parts.node.other_problems.append(lambda: [] if parts.node.has_quorum() else roll_call.problems())
    parts.node.alarm_jobs.node_problems.outage_causes.append(roll_call.problems)
    if lifecycle.card_hints is not None:
        core.contacts.hints.take_over(lifecycle.card_hints)
        lifecycle.card_hints = None
    core.events.listeners.append(remapping_listener(serving.directory, lifecycle.restart))
    lifecycle.begin_serving(parts)
    keeping = asyncio.create_task(trust.keep(lambda: addresses_of(core.contacts.peers.values())))
    backups = BackupKeeper(config.backup, config.data, parts.node, is_service=config.is_service)
    local_server = make_local_server(
        lifecycle, config, parts.node, admission, observing.peer_statuses, backups
    )
    async with (
        local_socket(config, local_server),
        open_web(config, parts.node, process_info, access, observing, trust.web_tls(), local_server.handlers),
        open_devices(
            trust.devices_address,
            parts.node,
            access,
            ingest,
            is_any_host_allowed=access.is_required or config.security.insecure,
        ),
        backups.running(),
        joined_task(
            ForwardingKeeper(core, parts.node, f"{UNIX_PREFIX}{config.client.socket}").run(),
            name="auto-forward",
        ),
        joined_task(rivals.run(), name="rivals"),
        joined_task(parts.inheritance.run(), name="inheritance"),
        searching(
            config,
            core.me.cluster_id,
            PeerSearch(core.me.member_id, core.contacts.hints, core.engine.is_connected),
            is_secured=trust.is_secured,
            shared_address=lambda: core.serving.address,
        ),
        announcing(
            config,
            hex_id(core.me.cluster_id),
            parts.name_clash,
            should_announce=lambda: core.serving.has_shared_name(
                is_leading=core.role is Role.LEADER and parts.node.has_quorum()
            ),
            held_address=lambda: core.serving.address if core.serving.is_holder else "",
            # A clone that has left the address to its original leaves it the name too. So does a trial restore.
            has_readings=lambda: (
                core.state.series_count + core.state.text_series_count > 0
                and not (core.serving.is_displaced or parts.inheritance.may_be_trial_restore)
            ),
        ),
        parts.source.running(),
        lifecycle.wired.storing(parts.node, ingest.tallies.left_out, config.data),
    ):
        # The status lists it before the problems of the source and of the wired sensors.
        parts.node.other_problems.insert(0, backups.problems)
        await client.start()
        parts.node.before_release.append(parts.broker.stop)
        with lifecycle.spool_keeper.merging(
            core, parts.node, ingest.tallies.left_out, lifecycle.wired.count_losses
        ):
            lifecycle.wired.begin()
            async with counting_wear(config.data, parts.node.other_fields):
                await _run_until_stopped(lifecycle, serving, parts)
    keeping.cancel()
    await client.stop(grace=1.0)
    await parts.links.stop()
    await parts.node.close()


async def _run_until_stopped(lifecycle: Lifecycle, serving: Serving, parts: Parts) -> None:
    """Start node, broker and links, and report readiness to systemd. When the phase ends, stop the node cleanly."""
    parts.node.start()
    parts.node.other_problems.append(parts.broker.problems)
    lifecycle.find_reported_files()
    parts.node.other_problems.append(lifecycle.problems)
    parts.broker.start()
    await parts.links.start()
    log.info(
        "serving name=%s client=%s peer=%s web=%s member=%s boot=%d secured=%s",
        serving.config.node.name,
        serving.config.client.address,
        serving.config.peer.address,
        serving.config.web.address,
        hex_id(parts.core.me.member_id),
        parts.core.boot_count,
        "yes" if serving.trust.is_secured else "no",
    )
    with (
        watching_disk(parts.core, serving.config.data, end_process),
        background_task(HeapWatch().run(), name="heap"),
    ):
        await _wait_for_replay(lifecycle, parts)
        lifecycle.notifier.ready("serving")
        _reload_on_hangup(lifecycle, serving, parts)
        with notifying_systemd(
            lifecycle.notifier,
            StatusLine(parts.node, system_clock).current,
            lambda: hang_of(parts.node, system_clock),
            partial(slow_commit_of, parts.node),
        ):
            await lifecycle.stopped.wait()
    if lifecycle.is_ending:
        lifecycle.notifier.stopping("handing over")
    log.info("%s name=%s", "stopping" if lifecycle.is_ending else "listening anew", serving.config.node.name)
    await parts.source.finish()
    with more_time(lifecycle.notifier, "writing a checkpoint"):
        await parts.node.stop(deadline_ns=system_clock.monotonic_ns() + STOP_BOUND_NS)


async def _wait_for_replay(lifecycle: Lifecycle, parts: Parts) -> None:
    """Wait until the node has applied its log up to the commit index that it started with. That needs no peer.

    A snapshot, a quarantine or a stop ends the wait early.
    """
    core = parts.core
    index = core.engine.commit_index

    def applied_index() -> int:
        return core.state.position.index

    def is_over() -> bool:
        is_needless = (
            core.snapshots.receiver.is_finishing
            or bool(core.out_of_service_reason)
            or lifecycle.stopped.is_set()
        )
        return applied_index() >= index or is_needless

    with more_time(lifecycle.notifier, "applying the log", progress=applied_index, progress_min=1):
        await wait_until(is_over, None)


def _reload_on_hangup(lifecycle: Lifecycle, serving: Serving, parts: Parts) -> None:
    """Under systemd, install a SIGHUP handler that reloads the configuration and the certificates."""
    if not lifecycle.notifier.is_active:
        return
    reload = Reload(serving.raw_config, lifecycle.read_again, lifecycle.notifier, system_clock)

    def apply(config: Config) -> NodeOptions:
        options = node_options(config, map_sizes(config))
        # Later serving phases keep the reloaded values. A join may have renamed the node since this one.
        lifecycle.config = config.named(lifecycle.config.node.name)
        if needs_larger_maps(options, serving.directory.options):
            log.warning("the new sizes need larger maps: journal and store are reopened")
            lifecycle.restart()
        else:
            parts.core.reconfigure(node_options(config, serving.directory.options))
        _reload_certificates(lifecycle)
        return options

    asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, reload.run, apply)


def _reload_certificates(lifecycle: Lifecycle) -> None:
    if lifecycle.serving:
        lifecycle.serving.trust.reload()


def _stop_on_hangup(lifecycle: Lifecycle) -> None:
    """Without systemd, install a SIGHUP handler that stops the node: its terminal was closed.

    A SIGHUP that `nohup` ignores stays ignored.
    """
    if lifecycle.notifier.is_active or signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        return

    def stop() -> None:
        log.warning("got SIGHUP: this node stops; without systemd, start it again to read the configuration")
        lifecycle.end()

    asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, stop)


def _prepare_loop(end: Callable[[], None]) -> None:
    """Install the loop's exception handler, and call `end` on SIGTERM and SIGINT."""
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(_on_loop_exception)
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, end)


def _on_loop_exception(_loop: asyncio.AbstractEventLoop, context: dict[str, object]) -> None:
    """Log an unhandled error of a task or callback. A RaftberryError is skipped: it refused a caller that has left."""
    error = context.get("exception")
    if not isinstance(error, RaftberryError):
        log.error("event loop: %s: %r", context.get("message"), error)
