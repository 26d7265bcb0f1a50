"""The process as a sequence of serving phases, and the requests from the local socket that change them.

A serving phase is one run of the node, or of its standby, from opening the ports to closing them.

Invariant: a request is on disk before it is answered. The serving phase then ends and a new one starts, so that the
node does the same after a request as after a power cut. Created by serve.py; loop thread.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable
from pathlib import Path
from typing import Final

from msgspec.structs import asdict, replace

from appliance.api.services.local import JoinProgress
from appliance.config.load import Config
from appliance.daemon.assembly import Parts, Serving
from appliance.daemon.data_files.maps import lowered_size_problems
from appliance.daemon.founding.by_secret import SecretJoiner, cluster_at, is_member_in
from appliance.daemon.founding.preparing import list_problems
from appliance.daemon.founding.unused import shows_use
from appliance.daemon.joining import (
    ACCEPTED_STATE,
    Intent,
    Joiner,
    endpoint_of,
    new_intent,
    read_intent,
    withdraw_intent,
    write_intent,
)
from appliance.daemon.moved_board import MovedBoard
from appliance.daemon.own_addresses import is_advertised_dead
from appliance.daemon.rebuilding import Rebuilder, by_hand, rebuild_intent, rebuild_keeps_data
from appliance.daemon.standby_notes import notify_stored_targets
from appliance.errors import ConditionFailed, ConfigurationError, InvalidArgument
from appliance.host import manual
from appliance.host.daemon_threads import in_daemon_thread
from appliance.host.machine_id import advertised_host, machine_id, present_host, primary_address
from appliance.host.networks import own_addresses
from appliance.host.notify import Notifier
from appliance.host.start_timeout import more_time
from appliance.ingest.spool.keeper import SpoolKeeper
from appliance.ingest.wired.carried import holds_only_wired
from appliance.ingest.wired.recorder import WiredRecorder
from appliance.model import ClusterId, MemberId, hex_id
from appliance.node.access.tokens import Secret, parse_invite
from appliance.node.recovery.moved_card import adopt_if_alone
from appliance.node.status.report import REUSE
from appliance.peers.founding import FounderResponse
from appliance.replication.advice import END_OTHER_CLUSTER, salvage_advice, save_advice
from appliance.replication.membership.hints import Hints
from appliance.replication.status import Problem
from appliance.security.kept import restore_advice
from appliance.security.keyring import Keyring
from appliance.security.proof import invite_public_key
from appliance.state import StateMachine
from appliance.storage.directory import DataDirectory, discarded_folders, discarded_name
from appliance.storage.identity import Identity
from appliance.storage.lmdb_files import CheckDepth
from appliance.storage.lmdb_journal import DAMAGED_FILE
from appliance.storage.replacement import BUILDING
from appliance.times.clock import system_clock
from appliance.times.nanoseconds import SECOND_NS
from appliance.util.addresses import DEFAULT_PORTS, check_host, is_loopback, split_address
from appliance.util.shell import shell_command, shell_word

log = logging.getLogger(__name__)

HOST_TIMEOUT_S: Final = 3.0
"""The limit for looking up this machine's own name. A resolver may take minutes."""

BOARD_CHANGE_SHOWN_NS: Final = 3_600 * SECOND_NS
"""How long the status shows that the board changed: enough to notice a clone, and no lasting problem."""

BOARD_CHANGED: Final = (
    "the board changed: this node continues with the readings of its card, under a new cluster id; if the card is a "
    f"clone and its original still runs, keep one cluster: {END_OTHER_CLUSTER}"
)

_SAVE_FIRST: Final = (
    "Save the readings that may be only here with `sudo raftberry backup --local FILE`, then join with "
    "--discard-data"
)


class Lifecycle:
    """The state of the process that outlives its serving phases, and the handlers of `invite`, `join` and `recover`.

    `config` is the configuration as it was read. `serving` is None while no data directory is open, and `parts` while
    no node runs. Setting `stopped` ends the current phase.
    """

    def __init__(
        self, config: Config, rng: random.Random, notifier: Notifier, read_again: Callable[[], Config]
    ) -> None:
        self.config = config
        self.rng = rng
        self.notifier = notifier
        self.read_again = read_again
        self.stopped = asyncio.Event()
        self.is_ending = False
        self.is_checking_files = False
        self.serving: Serving | None = None
        self.parts: Parts | None = None
        self.moved_board: MovedBoard | None = None
        self.last_notes: asyncio.Task[None] | None = None
        """The task that retries a moved card's notifications after its phase. asyncio holds tasks only weakly."""

        self._quarantine_notification: asyncio.Task[None] | None = None
        self.has_served = False
        """Whether a node has run in this process.

        Such a node notifies the alarm targets of its quarantine by itself.
        """

        self.card_hints: Hints | None = None
        """The addresses that a moved card has tried for the members. Its node dials them too, once it votes again."""

        self.spool_keeper = SpoolKeeper(config.data)
        self.wired = WiredRecorder(
            Path(config.wired.sys),
            config.wired.every_ns,
            lambda: self.config.node.name,
            system_clock,
            self.spool_keeper.spool,
        )
        self._joiner: Joiner | None = None
        self._join_failure = ""
        self._may_have_sent_join = True
        """False if this process began the present join, and no request of it can have reached a cluster."""

        self.secret_problems: list[Problem] = []
        self._reported: dict[Path, Problem] = {}
        self.log_finding = ""
        """The damage in the log for which the node has started anew, until a start has dealt with it."""

        self._board_changed_ns: int | None = None
        self.rebuild_refusal = ""
        """Why the peers have refused for good to rebuild this node, or an empty string."""

    def begin(self) -> None:
        """Clear `stopped` for the next serving phase, unless the process is ending."""
        if not self.is_ending:
            self.stopped.clear()

    def find_reported_files(self) -> None:
        """List the files that the status reports until the owner deletes them, so that it need not look for them."""
        folders = discarded_folders(self.config.data)
        self._reported = {folder: Problem("discarded_data", _set_aside_text(folder)) for folder in folders}
        # The node cannot delete it: after `sudo` it belongs to root.
        building = self.config.data / BUILDING
        self._reported[building] = Problem(
            "discarded_data",
            "a restore was interrupted, and has replaced nothing. Restore again, or free the space that it took: "
            f"`{shell_command('sudo rm -r', building)}`",
        )

    def restart_for_log(self, finding: str) -> bool:
        """End the phase, so that the next start checks the log. Refuse if such a start has found nothing before."""
        if self.log_finding:
            return False
        self.log_finding = finding
        self.restart()
        return True

    def end(self) -> None:
        """End the current serving phase, and with it the process."""
        self.is_ending = True
        self.stopped.set()

    def restart(self) -> None:
        """End the current serving phase, so that a new one begins in the same process."""
        self.stopped.set()

    async def follow_host_name(self, keyring: Keyring) -> None:
        """Update the advertised host after this machine was renamed. Its mDNS name changes with the host name."""
        known = keyring.advertised_host
        try:
            async with asyncio.timeout(HOST_TIMEOUT_S):
                host = await in_daemon_thread(present_host, known)
        except TimeoutError:
            # No machine answers for the old name, and no other name is known.
            return
        if host != known:
            log.warning("this machine was renamed: other nodes are told host=%s instead of %s", host, known)
            keyring.open_to_network(host)

    def adopt_card(self) -> bool:
        """Take over a data directory from another machine under a new cluster id, if it is a cluster of one.

        Return whether it was taken over.
        """
        cluster_id = ClusterId(self.rng.getrandbits(64) or 1)
        with (
            more_time(self.notifier, "reading the card of another board"),
            DataDirectory.open_as_found(self.config.data, depth_min=CheckDepth.RECENT) as directory,
        ):
            old_id = directory.identity.cluster_id
            if not adopt_if_alone(directory, machine_id=machine_id(), cluster_id=cluster_id):
                return False
        log.warning("%s cluster=%s was=%s", BOARD_CHANGED, hex_id(cluster_id), hex_id(old_id))
        self._board_changed_ns = system_clock.monotonic_ns()
        return True

    def problems(self) -> list[Problem]:
        """Return the status problems about set-aside data, a damaged disk, the configuration, and a new board."""
        self._reported = {path: problem for path, problem in self._reported.items() if path.exists()}
        found = list(self._reported.values())
        # A running node may write this one.
        if (marker := self.config.data / DAMAGED_FILE).exists():
            found.append(Problem("disk_damaged", _damaged_disk_text(marker)))
        found += self.secret_problems
        if self.parts is not None and not self.secret_problems:
            found += list_problems(self.config, self.parts.core.members.values())
        if self.parts is not None:
            found += lowered_size_problems(self.config, self.parts.core.options)
        if self.config.unread:
            found.append(Problem("configuration_unread", f"configuration: {self.config.unread}"))
        changed_ns = self._board_changed_ns
        is_new = changed_ns is not None and system_clock.monotonic_ns() - changed_ns < BOARD_CHANGE_SHOWN_NS
        return [*found, Problem("board_changed", BOARD_CHANGED)] if is_new else found

    def start_joiner(self, intent: Intent) -> Joiner:
        """Create the Joiner for an intent, and remember it for `join_progress`. The caller runs it."""
        kind = Joiner if intent.invite else SecretJoiner
        self._joiner = kind(self.config, intent, self.rng)
        return self._joiner

    def end_joiner(self, failure: str) -> None:
        """Forget the Joiner. A non-empty `failure` is kept for `join_progress`."""
        self._joiner = None
        self._join_failure = failure or self._join_failure

    def notify_quarantine(self, problem: str) -> None:
        """Notify the alarm targets of a quarantine in which no node runs, once for all the phases that it lasts."""
        if self._quarantine_notification is None:
            text = f"Node {self.config.node.name} is {problem}."
            self._quarantine_notification = asyncio.create_task(
                notify_stored_targets(self.config.data, text, self.config.web.url)
            )

    def begin_serving(self, parts: Parts) -> None:
        """Record that a node runs with these parts, and cancel the notification of a quarantine."""
        self.parts = parts
        self.has_served = True
        if self._quarantine_notification is not None:
            self._quarantine_notification.cancel()
            self._quarantine_notification = None

    def rebuild_later(self, reason: str) -> None:
        """Schedule a rebuild of this quarantined node from its peers, after cluster.rebuild_after.

        Does nothing if that is 0, the peers have refused, or there is no other voter.
        """
        delay_ns = self.config.cluster.rebuild_after_ns
        if self.serving is None or not delay_ns or self.rebuild_refusal:
            return
        if _has_other_voter(self.serving.directory.identity):
            log.warning("in doubt, to be rebuilt from its peers in %g s: %s", delay_ns / 1e9, reason)
            asyncio.get_running_loop().call_later(delay_ns / 1e9, self._begin_rebuild, self.serving)

    def remedy(self) -> str:
        """Return the advice for a quarantined node's status: what happens next, or what the owner must type."""
        serving = self.serving
        salvage = salvage_advice(self.config.data)
        if serving is None or len(serving.directory.identity.members) < 2:
            return (
                f"nobody else has this data: {salvage}. {restore_advice(self.config.data)} then continues with "
                "that, and moves the present data to a folder"
            )
        return f"{self._rejoin_advice(serving.directory.identity)}. If no other node is intact, {salvage}"

    def _rejoin_advice(self, identity: Identity) -> str:
        """Return the advice on how this quarantined node rejoins its cluster: by an automatic rebuild, or by hand."""
        delay_ns = self.config.cluster.rebuild_after_ns
        if not _has_other_voter(identity):
            return (
                "no other node votes: type `sudo raftberry recover` on the replica, which lacks the readings of "
                f"any time in which it was off; {REUSE}"
            )
        commands = by_hand(self.config.node.name)
        if self.rebuild_refusal:
            return f"its peers do not rebuild it ({self.rebuild_refusal}): {commands}"
        if not delay_ns:
            return f"it waits for you (cluster.rebuild_after is 0): {commands}"
        if folders := self._blocking_folders(identity):
            folder = folders[0]
            return (
                f"it waits for you, because a rebuild would move its data to a folder, and {folder} holds such "
                f"data already. If the cluster may lack some of those readings, type {save_advice(folder=folders[0])}. "
                f"After `{shell_command('sudo rm -r', folder)}` it is rebuilt"
            )
        return (
            f"its peers rebuild it automatically, from {delay_ns / 1e9:g} s on and once they have a majority"
        )

    def _blocking_folders(self, identity: Identity) -> list[Path]:
        """Return the folders of set-aside data that the owner must delete before another automatic rebuild.

        Otherwise a flaky disk would fill up with one more store at each rebuild.
        """
        return discarded_folders(self.config.data) if rebuild_keeps_data(identity) else []

    def _begin_rebuild(self, serving: Serving) -> None:
        """Write a rebuild intent and end the phase, if `serving` is still the current one and no join has begun.

        While set-aside data blocks the rebuild, try again later.
        """
        if self.serving is not serving or read_intent(self.config.data) is not None:
            return
        identity = serving.directory.identity
        if self._blocking_folders(identity):
            delay_s = self.config.cluster.rebuild_after_ns / SECOND_NS
            asyncio.get_running_loop().call_later(delay_s, self._begin_rebuild, serving)
            return
        write_intent(self.config.data, rebuild_intent(identity, serving.trust.keyring.advertised_host))
        self.restart()

    def start_rebuilder(self, intent: Intent) -> Rebuilder:
        """Create the Rebuilder for an intent. The caller runs it."""
        return Rebuilder(self.config.listening(intent.advertised_host), intent, self.rng)

    # requests from the local socket --------------------------------------------------------------------------

    async def open_to_network(self, host: str) -> tuple[str, bool, str]:
        """Make the node listen, encrypted, for other machines, and advertise `host` or else a detected one.

        Return the advertised host, whether the node was open under it already, and a remark for the owner or "". A
        change ends the serving phase, so that the ports open anew. Raises ConditionFailed.
        """
        if self.serving is None or self.parts is None:
            raise ConditionFailed(
                "this node takes no part in a cluster now: nothing was changed; see `raftberry status`"
            )
        keyring = self.serving.trust.keyring
        self._check_reachable(host)
        if keyring.authority is None:
            raise ConditionFailed(
                "this cluster was bootstrapped by --initial-members and has no CA: nothing was changed; bootstrap "
                "it again: start one node alone, and let the others join"
            )
        warning = self.serving.trust.opening_warning(sorted(self.parts.core.state.access.tokens))
        known = keyring.advertised_host
        is_dead = not host and await is_advertised_dead(self.config, keyring, own_addresses())
        if known and host in ("", known) and not is_dead:
            return known, True, ""
        found = host or await self._find_host()
        keyring.open_to_network(found)
        log.info("listening for other machines from now on host=%s", found)
        self.restart()
        remark = (
            f"it was known as {known}, which this machine does not have, and which does not answer. If that address "
            f"is forwarded to it all the same, type `sudo raftberry invite --host {shell_word(known)}`"
        )
        return found, False, "\n".join(filter(None, (remark if is_dead else "", warning)))

    async def confirm_move(self) -> str:
        """Record the owner's confirmation that this SD card has moved to a new board. Return what happens next."""
        if self.moved_board is not None:
            return await self.moved_board.confirm()
        if self.parts is None or self.parts.core.out_of_service_reason:
            raise ConditionFailed(
                "this node is no card that waits in another board: nothing was changed; see `raftberry status`"
            )
        return "this node takes part already, so there is nothing to confirm"

    async def start_join(
        self, host: str, invite: str, advertised_host: str, *, is_discarding: bool
    ) -> str | None:
        """Write the intent to join the cluster at `host`, or correct a pending join, and end the serving phase.

        Return a remark on data that is set aside or settings that end with the join, or "". Without an invite it
        joins by the secret, and returns None if it is a member there. Raises ConditionFailed and InvalidArgument.
        """
        if self.is_checking_files:
            # It cannot tell yet whether it is a member of that cluster already.
            raise ConditionFailed(
                "this node is checking its data: nothing was changed; `raftberry status` shows how far it is"
            )
        try:
            name, port = endpoint_of(host, DEFAULT_PORTS["client"])
        except ConfigurationError as error:
            raise InvalidArgument("host", f"{error}: nothing was changed") from error
        if invite:
            self._check_other_cluster(parse_invite(invite), is_discarding=is_discarding)
        elif self._is_member_of(await cluster_at(self.config, name, port)):
            return None
        advertised_host = advertised_host or self.config.named(self.config.new_name).listed_host
        self._check_reachable(advertised_host)
        present = read_intent(self.config.data)
        # The peers of a rebuild may never have a majority again, so the owner's join replaces that intent.
        is_waiting_for_rebuild = present is not None and present.is_rebuild and not present.answer
        if present is not None and not is_waiting_for_rebuild:
            wanted = present.corrected(host=name, port=port, invite=invite, advertised_host=advertised_host)
            self._correct_join(present, wanted)
            return ""
        self._check_expendable(is_discarding=is_discarding)
        own_host = advertised_host or await self._find_host()
        # A playbook joins by the secret, and nobody reads there which settings end.
        keeps_settings = not invite and self.parts is not None and shows_use(self.parts.core.state)
        intent = replace(
            new_intent(self.rng, self.config.new_name, own_host),
            host=name,
            port=port,
            invite=invite,
            carries_wired=not is_discarding,
            keeps_data=keeps_settings or (is_discarding and self._may_hold_data()),
            displaced=None if present is None else asdict(present),
        )
        write_intent(self.config.data, intent)
        self._join_failure = ""
        self._may_have_sent_join = False
        log.info("joining host=%s port=%d", name, port)
        self.restart()
        return self._join_remark(intent, is_discarding=is_discarding)

    def _join_remark(self, intent: Intent, *, is_discarding: bool) -> str:
        remarks = []
        if not is_discarding and self.parts is not None:
            remarks.append(_lost_settings_text(self.parts.core.state))
        if intent.keeps_data:
            remarks.append(_set_aside_text(self.config.data / discarded_name(MemberId(intent.member_id))))
        return "; ".join(filter(None, remarks))

    def _is_member_of(self, cluster: FounderResponse) -> bool:
        """Return whether this node takes part in that cluster, or is blank and about to."""
        if self.serving is None:
            return False
        own = self.serving.directory.identity
        if not own.cluster_id:
            return any(member.member_id == own.member_id for member in cluster.members)
        takes_part = self.parts is not None and not self.parts.core.out_of_service_reason
        return takes_part and is_member_in(cluster, own)

    def _may_hold_data(self) -> bool:
        """Return whether this node has readings or keys, or cannot rule that out."""
        if self.parts is None:
            return self.serving is None or bool(self.serving.directory.identity.cluster_id)
        core = self.parts.core
        # The state lacks the entries that are not known to be committed.
        is_applied = core.state.position.index >= core.log.last_index
        return not is_applied or bool(core.state.reading_count or core.state.key_count)

    def _correct_join(self, present: Intent, wanted: Intent) -> None:
        """Replace the stored intent `present` by `wanted`, and restart the join.

        Raises ConditionFailed if a cluster has already accepted the node.
        """
        if present.is_rebuild:
            raise ConditionFailed(
                "this node asks its peers to rebuild it: nothing was changed; wait for it, see `raftberry status`"
            )
        if wanted == present and not self.join_progress().failure:
            return
        self._stop_asking(present)
        write_intent(self.config.data, wanted)
        log.info("joining host=%s port=%d instead of %s", wanted.host, wanted.port, present.endpoint)
        self.restart()

    def cancel_join(self) -> str:
        """Cancel the pending join. Return advice if a cluster may have admitted this node already, else ""."""
        present = read_intent(self.config.data)
        if present is None or present.is_rebuild:
            raise ConditionFailed("this node is not joining a cluster: nothing was changed")
        self._stop_asking(present)
        withdraw_intent(self.config.data, present)
        self._join_failure = "the join was cancelled"
        log.info("cancelled the join of %s", present.endpoint)
        self.restart()
        if not self._may_have_sent_join:
            return ""
        name = self.config.named(present.name).node.name
        return (
            "a cluster may have admitted this node already: if `sudo raftberry members list` "
            f"there shows {name} with the id {hex_id(present.member_id)}, remove it, and make a new invite for the "
            "next join"
        )

    def _stop_asking(self, present: Intent) -> None:
        """Stop the running Joiner, before its intent is replaced.

        Raises ConditionFailed if a cluster has accepted it.
        """
        if present.answer:
            raise ConditionFailed(
                f"this node has been taken in by the cluster of {present.endpoint}: nothing was changed; "
                "`raftberry join` shows how far it is"
            )
        if present.authority_pem:
            # The joiner sends its request only after it has stored the CA.
            self._may_have_sent_join = True
        if self._joiner is not None:
            self._joiner.abandon()
            self._joiner = None

    def join_progress(self) -> JoinProgress:
        if self._joiner is not None:
            return self._joiner.progress
        present = read_intent(self.config.data)
        if present is not None and not present.is_rebuild:
            return JoinProgress(
                is_active=True, state=ACCEPTED_STATE if present.answer else "preparing to join"
            )
        return JoinProgress(failure=self._join_failure)

    def _check_reachable(self, named_host: str) -> None:
        """Raise ConditionFailed if the configuration makes the node plaintext, or binds its gRPC ports to loopback.

        With `named_host`, loopback is allowed: a cluster on one machine may use it.
        """
        if self.config.security.insecure:
            raise ConditionFailed(
                "this node is told to be plaintext (--insecure, security.insecure): nothing was changed; remove that, "
                "restart it, and try again"
            )
        if named_host:
            check_host(named_host, what="host")
            return
        listening = self.config.listening("anywhere")
        for what, address in (("client", listening.client.address), ("peer", listening.peer.address)):
            if is_loopback(split_address(address, what=what)[0]):
                raise ConditionFailed(
                    f"{what}.address is {address} in the configuration, where no other machine can reach it: "
                    f"nothing was changed; remove {what}.address, or name another, and restart the node"
                )

    def _check_other_cluster(self, invite: Secret, *, is_discarding: bool) -> None:
        """Raise ConditionFailed if the invite is from this node's own cluster, whose vote would end with the join.

        The CA's fingerprint does not prove that, because a recovered cluster shares it with the old one. So
        --discard-data overrides a match.
        """
        if self.serving is None or self.parts is None or self.parts.core.out_of_service_reason:
            return
        name = self.parts.core.me.name
        if invite_public_key(invite.secret) in self.parts.core.state.access.invites:
            raise ConditionFailed(
                f"{name} is already a member of the cluster that made this line: nothing was changed; the line is "
                "for a new machine"
            )
        identity = self.serving.directory.identity
        # Clones of one image share its CA. The line is another clone's if this node is alone and has made none.
        is_alone = len(identity.members) == 1 and not identity.superseded
        is_clone = is_alone and (identity.has_changed_board or not self.parts.core.state.access.invites)
        if invite.fingerprint == self.serving.trust.fingerprint and not (is_discarding or is_clone):
            raise ConditionFailed(
                f"{name} is already a member of the cluster that made this line, unless `recover` has split that in "
                'two: nothing was changed; after a split, see "Two clusters" in '
                + manual.locate_page("docs/run/repairs.md")
            )

    def _check_expendable(self, *, is_discarding: bool) -> None:
        """Raise ConditionFailed without --discard-data, unless the node is blank, or alone with wired readings."""
        if is_discarding or (self.serving is not None and not self.serving.directory.identity.cluster_id):
            return
        if self.parts is None:
            raise ConditionFailed(
                "this node serves no data now and may hold some: nothing was changed; see `raftberry status`. "
                f"{_SAVE_FIRST}"
            )
        others = len(self.parts.node.configuration.members) - 1
        if others > 0:
            raise ConditionFailed(
                f"this node is one of a cluster of {others + 1}: nothing was changed; remove it there first. "
                f"{_SAVE_FIRST}"
            )
        state = self.parts.core.state
        series_count = state.series_count + state.text_series_count
        if not holds_only_wired(state) or state.key_count or state.access.tokens:
            raise ConditionFailed(
                f"this node has data of its own ({series_count} series, {state.key_count} keys, "
                f"{len(state.access.tokens)} tokens), which a join gives up: nothing was changed; keep it with "
                "`raftberry backup FILE`, then join with --discard-data. `raftberry import FILE` adds the readings to "
                "the cluster"
            )

    async def _find_host(self) -> str:
        """Return the name or address under which other machines reach this one.

        Raises ConditionFailed if it has none.
        """
        try:
            async with asyncio.timeout(HOST_TIMEOUT_S):
                host = await in_daemon_thread(advertised_host)
        except TimeoutError:
            # No resolver answers. A network without one still has addresses.
            host = primary_address()
        if not host:
            raise ConditionFailed(
                "this machine has no address in a network: nothing was changed; name one with --host"
            )
        return host


def _damaged_disk_text(marker: Path) -> str:
    return (
        "the disk has corrupted an old part of the log. No reading is lost, but the disk may be failing: take a "
        f"backup, and replace it. `{shell_command('sudo rm', str(marker))}` ends this warning"
    )


def _set_aside_text(folder: Path) -> str:
    """Return the text that tells the owner where a join or a restore has set the old data aside."""
    return (
        f"the data that this node had before its join or restore stays in {folder}. If the cluster may lack some of "
        f"those readings, type {save_advice(folder=folder)}. Then delete that folder, to free its space"
    )


def _has_other_voter(identity: Identity) -> bool:
    """Return whether another member votes. Only voters can commit the rebuild of this node."""
    return any(member.is_voter and member.member_id != identity.member_id for member in identity.members)


def _lost_settings_text(state: StateMachine) -> str:
    """Return a sentence that lists the owner's settings which a join does not carry over, or "" if there are none."""
    owner = state.descriptions.owner
    counts = {
        "display names": owner.series_count + owner.device_count,
        "alarms": len(state.alarms.rules),
        "alarm targets": len(state.alarms.targets),
        "MQTT users": len(state.settings.users),
        "automatic backups": state.settings.backup_schedule is not None,
        "receivers of auto-forward": len(state.settings.forwarding.receivers),
    }
    found = ", ".join(name for name, count in counts.items() if count)
    return f"this node's own {found} end with the join: set them again in its new cluster" if found else ""
