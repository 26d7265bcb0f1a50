"""The serving phase of a member's SD card in another board: it polls the members until it is rebuilt or may vote.

Invariant: no node runs on the card in this phase. node/recovery/moved_member.py decides; this module makes the roll
calls, acts and notifies the owner. Called by serve.py; loop thread.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from appliance.alarms.notify.sender import are_on_one_machine
from appliance.daemon.assembly import Serving
from appliance.daemon.joining import read_intent, write_intent
from appliance.daemon.rebuilding import Rebuilder, by_hand, rebuild_intent
from appliance.daemon.standby_notes import retry_notes, standby_notes
from appliance.errors import ConditionFailed, CorruptData, DataDirectoryRefused, WrittenByNewer
from appliance.model import MachineId
from appliance.node.recovery.force_new_cluster import Holding, examine_moved
from appliance.node.recovery.moved_member import MovedMember, Step, Verdict
from appliance.node.recovery.stored_backup import state_with_log
from appliance.node.status.report import REUSE
from appliance.peers.roll_call import call_members
from appliance.problems import NOTIFY_AFTER_NS
from appliance.replication.advice import salvage_advice
from appliance.replication.status import CONFIRM
from appliance.security.kept import restore_advice
from appliance.state import StateMachine
from appliance.times.clock import Clock, system_clock
from appliance.times.nanoseconds import SECOND_NS

log = logging.getLogger(__name__)

CALL_EVERY_S: Final = 1.0
"""The pause between two roll calls. It is short, because the cluster may be down until the boards agree."""

ALL_CLEAR_ROUNDS: Final = 600
"""The retries, one per second, of the notification that the wait is over: ten minutes for a failing target."""

_RECOVER: Final = (
    "`sudo raftberry recover` on the node with the highest last index continues without the others"
)
_REUSE_CLONE: Final = f"give this machine a host name of its own if the member still runs; {REUSE}"
_ADVICE: Final = {
    Step.ORIGINAL_CONNECTED: "its original is still connected to the others; if that runs, this card stays out",
    Step.DAMAGED: (
        "the card's data is in doubt, so it waits until the others have a majority and rebuild it. If no other node "
        "is left, {salvage}, for {restore}"
    ),
    Step.OUTDATED: (
        "it is an old clone: another node knows that this member has stored more. Put in the card that ran last, or "
        f"type {CONFIRM} on each new board: the others rebuild this one once they have a majority. Or {_RECOVER}"
    ),
    Step.TWO_CARDS: "another board has a confirmed card of this member too: switch one of them off permanently",
    Step.UNCONFIRMED: (
        "the others have no majority that could rebuild it. If this card ran last in the old board, and no clone of it "
        f"will start, type {CONFIRM} here and on each other new board: the cluster then returns with all readings. "
        "`sudo raftberry backup --local FILE` saves the readings of this card"
    ),
    Step.VOTERS_SILENT: (
        "the move is confirmed, and it votes again when the others have answered. It waits for {names}. If one has "
        f"a new address, type here `sudo raftberry members update NAME --peer-address HOST:PORT`; if a card is "
        f"permanently gone, {_RECOVER}. If another node was recovered so, {REUSE}"
    ),
    Step.VOTERS_UNCONFIRMED: f"the move is confirmed. Now type {CONFIRM} on {{names}}",
    Step.REQUEST_OPEN: "the move is confirmed, and it votes again when its request for a rebuild has run out",
    Step.RESUME: "every voter has answered, and this node votes again",
}
"""The advice for the steps that do not depend on the configuration."""

_WAITING_FOR_MAJORITY: Final = frozenset(_ADVICE) - {Step.ORIGINAL_CONNECTED, Step.REQUEST_OPEN, Step.RESUME}
"""The steps that do not resolve by themselves, so that the alarm targets are notified."""


class MovedBoard:
    """Polls the members on behalf of an SD card in another board, and acts on their answers."""

    def __init__(self, serving: Serving, machine: MachineId, restart: Callable[[], None]) -> None:
        """Read the card's data, which takes as long as a start.

        `machine` is this board's id. `restart` ends the serving phase. Raises WrittenByNewer, because the data of a
        later version is never given up.
        """
        self._serving = serving
        self._machine = machine
        self._restart = restart
        self.clock: Clock = system_clock
        holding, self.state = _read_card(serving)
        self._is_sound = holding is not None
        self.member = MovedMember(
            serving.directory.identity,
            holding,
            self.clock,
            machine=machine.board or machine.system,
            peer_address=serving.config.advertised_peer_address,
            rebuild_after_ns=serving.config.cluster.rebuild_after_ns,
        )
        if read_intent(serving.config.data) is not None:
            self.member.requested_ns = self.clock.monotonic_ns()
        self.advice = serving.directory.removed_reason or "it asks the other members what they know of it"
        """The text that names the next step, or the owner's command."""

        self.has_shared_name = False
        """Whether the cluster's name leads here, so that the owner's phone shows the advice."""

        self._notes = standby_notes(
            lambda: self.state.alarms.targets,
            lambda: self.state.settings.cluster_name,
            are_members_local=are_on_one_machine(serving.directory.identity.members),
            web_url=serving.config.web.url,
        )
        self._notify_at_ns: int | None = self.clock.monotonic_ns() + NOTIFY_AFTER_NS
        """When the alarm targets are notified if the card still waits. None once they were."""

        self._is_call_wanted = asyncio.Event()
        self._listeners: list[asyncio.Future[str]] = []
        """The futures of the `confirm` calls that wait for the next roll call."""

    async def confirm(self) -> str:
        """Record the owner's confirmation of the move, wait for a roll call, and return the advice that results.

        Raises ConditionFailed if the card is damaged or excluded.
        """
        if self._serving.directory.removed_reason or not self._is_sound:
            raise ConditionFailed(f"this card cannot vote again, and nothing was changed: {self.advice}")
        self.member.is_confirmed = True
        listener: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._listeners.append(listener)
        self._is_call_wanted.set()
        return await listener

    async def run(self) -> None:
        """Repeat the roll call until the serving phase ends, and answer those of other moved cards meanwhile."""
        serving = self._serving
        serving.peer_server.answer_roll_call = self.member.roll_call.answer
        while not (serving.directory.removed_reason or serving.stopped.is_set()):
            self._is_call_wanted.clear()
            listeners = self._listeners
            self._listeners = []
            await self._roll_call()
            self._answer_confirmations(listeners)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._is_call_wanted.wait(), CALL_EVERY_S)
        serving.peer_server.answer_roll_call = None
        # A confirmation that came during the last call has counted in it.
        self._answer_confirmations(self._listeners)

    def _answer_confirmations(self, listeners: list[asyncio.Future[str]]) -> None:
        """Complete the waiting `confirm` calls with the current advice."""
        for listener in listeners:
            if not listener.done():
                listener.set_result(self.advice)

    async def _roll_call(self) -> None:
        """Make one roll call, update the advice, and act on the verdict: stay out, vote again, or ask for a rebuild."""
        serving = self._serving
        member = self.member
        asked_ns = self.clock.monotonic_ns()
        answers = await call_members(member.to_call(), serving.trust.peer_credentials, member.request())
        if serving.stopped.is_set():
            # The owner may have begun a join.
            return
        verdict = member.decide(answers, asked_ns=asked_ns)
        self.has_shared_name = self._is_sound and member.is_first(answers)
        self._set_advice(self._advice_for(verdict))
        self._notify_if_due(verdict.step)
        match verdict.step:
            case Step.CLONE:
                self._stay_out()
            case Step.RESUME:
                serving.directory.bind(self._machine)
                self._end_wait("votes again, in its new board")
            case Step.REBUILD:
                await self._rebuild(verdict)

    async def _rebuild(self, verdict: Verdict) -> None:
        """Write a rebuild intent, and ask the leader once to re-admit this member.

        An earlier intent keeps its key, because the cluster may have accepted that request.
        """
        serving = self._serving
        config = serving.config
        host = serving.trust.keyring.advertised_host
        stored = read_intent(config.data)
        intent = replace(
            stored or rebuild_intent(serving.directory.identity, host),
            advertised_host=host,
            is_moved=True,
        )
        if intent != stored:
            write_intent(config.data, intent)
        leaders = [(member.member_id, member.name, member.peer_address) for member in verdict.members]
        refusals = await Rebuilder(config, replace(intent, peers=leaders), serving.rng).ask_all()
        reason = "; ".join(refusal.refusal for refusal in refusals)
        if not refusals:
            self._end_wait("is rebuilt by its peers, in its new board")
        elif all(refusal.final for refusal in refusals):
            self._set_advice(
                f"it stays out, because the cluster has continued without it ({reason}); {_REUSE_CLONE}"
            )
            self._stay_out()
        else:
            self._set_advice(f"its peers do not rebuild it yet: {reason}")

    def _end_wait(self, how: str) -> None:
        """End the serving phase. The targets that were notified of the wait get "Node NAME `how`"."""
        self._notes.end(f"Node {self._serving.config.node.name} {how}.")
        self._restart()

    async def finish_notes(self) -> None:
        """Retry the unsent notifications. It runs beside the next phase, so that no target delays the node."""
        await retry_notes(self._notes, rounds_max=ALL_CLEAR_ROUNDS)

    def _stay_out(self) -> None:
        """Mark the data directory as removed, with the advice as the reason, and end the serving phase.

        The next phase accepts none of the card's logins.
        """
        # On disk, so that the clone does not take over when its original reboots.
        self._serving.directory.mark_removed(self.advice)
        if self._notify_at_ns is None:
            # The last notification advises a confirmation, which is refused from now on.
            self._send_advice()
        self._restart()

    def _advice_for(self, verdict: Verdict) -> str:
        """Return the text that tells the owner what a verdict means, and what to type."""
        config = self._serving.config
        delay_s = config.cluster.rebuild_after_ns / SECOND_NS
        names = " and ".join(sorted(member.name for member in verdict.members))
        match verdict.step:
            case Step.CLONE:
                return f"it stays out, because its original has run meanwhile; {_REUSE_CLONE}"
            case Step.LED if not delay_s:
                return f"it waits for you (cluster.rebuild_after is 0): {by_hand(config.node.name)}"
            case Step.LED:
                return f"its peers rebuild it automatically, after {delay_s:g} s without its original"
            case Step.REBUILD:
                return self.advice
        return _ADVICE[verdict.step].format(
            names=names, salvage=salvage_advice(config.data), restore=restore_advice(config.data)
        )

    def _set_advice(self, advice: str) -> None:
        """Set the advice that the status shows, and log it if it has changed."""
        if advice != self.advice:
            self.advice = advice
            log.warning("the card is in another board: %s", advice)

    def _notify_if_due(self, step: Step) -> None:
        """Notify the alarm targets once, if the card still waits after the time that other boards need to boot.

        Also retries unsent notifications.
        """
        is_due = self._notify_at_ns is not None and self.clock.monotonic_ns() >= self._notify_at_ns
        if is_due and step in _WAITING_FOR_MAJORITY:
            self._notify_at_ns = None
            self._send_advice()
        self._notes.send_waiting()

    def _send_advice(self) -> None:
        """Send the current advice to the alarm targets."""
        name = self._serving.config.node.name
        self._notes.notify(f"The card of node {name} is in another board: {self.advice}.", is_problem=True)


def _read_card(serving: Serving) -> tuple[Holding | None, StateMachine]:
    """Return the log's end and members of a moved card, and its state machine for logins and alarm targets.

    A damaged or excluded card gives None and an empty state: the cluster may have revoked its logins.
    """
    directory = serving.directory
    if directory.removed_reason:
        return None, StateMachine()
    try:
        holding = examine_moved(directory)
        with directory.store.snapshot() as checkpoint:
            return holding, state_with_log(checkpoint, directory.journal, directory.store.page_bytes())
    except WrittenByNewer:
        raise
    except (CorruptData, DataDirectoryRefused) as error:
        log.error("the card's data is in doubt: %s", error)
        return None, StateMachine()
