"""Keeps one node serving: exchanges claims, drives this node's lease, and names the serving node on the leader.

Invariant: nothing is sent, set or written while the cluster has neither a shared address nor a broker. Only a change of
the serving node is written to the log. A node that has stepped aside holds nothing. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from appliance.model import MemberId
from appliance.node.parts import NodeParts
from appliance.node.serving.claims import CLAIM_EVERY_NS, SILENCE_NS, Claim, best_holder
from appliance.node.serving.duty import Duty
from appliance.node.serving.interfaces import AddressSetter, Reply
from appliance.node.serving.lease import ANNOUNCE_FOR_NS, Lease, View
from appliance.node.serving.naming import Naming
from appliance.node.serving.uncommitted import uncommitted_operations
from appliance.state.settings.operations import name_serving
from appliance.state.settings.table import SettingsTable
from appliance.state.settings.values import ServingNode
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from raftberry.internal.v1 import peer_pb2

LOOK_EVERY_NS: Final = 125 * MILLISECOND_NS

SETTLE_NS: Final = SECOND_NS
"""The time in which a node hears the claims of all others. It waits so long after a stall or a lack of a majority."""

STAND_IN_AFTER_NS: Final = 2 * SILENCE_NS
"""The time without a majority after which a node serves that was not named, if there is no shared address."""

FALL_BACK_AFTER_NS: Final = 2 * SILENCE_NS
"""The time for which no node must be able to hold the address, until the broker is served without it."""

DISK_STALL_NS: Final = 10 * SECOND_NS
"""The length of a commit at which the holder asks to be replaced. It can acknowledge nothing meanwhile."""

FAREWELL_NS: Final = 250 * MILLISECOND_NS
"""The time for which a deleted address stays. The call that deleted it may have come through it."""

OBSTACLE_LENGTH_MAX: Final = 300


class ServingKeeper:
    def __init__(
        self, node: NodeParts, setter: AddressSetter, *, boot_count: int, commit_busy_ns: Callable[[], int]
    ) -> None:
        """Begin without a duty. commit_busy_ns: returns the time that the running commit has taken."""
        self._node = node
        self._setter = setter
        self._boot_count = boot_count
        self._commit_busy_ns = commit_busy_ns
        self.duty = Duty()
        self.listeners: list[Callable[[], None]] = []
        """Callbacks for the moment after the duty or a setting has changed. The address is set after they return."""

        self.address = ""
        now_ns = node.clock.monotonic_ns()
        self._lease = Lease(now_ns)
        self._naming = Naming()
        self._heard: dict[MemberId, tuple[Claim, int]] = {}
        self._own: Claim | None = None
        self._claim_due_ns = 0
        self._seen: tuple[SettingsTable | None, int] = (None, 0)
        self._was_leading = False
        self._due_ns: int | None = None
        self._started_ns = now_ns
        self._looked_ns = now_ns
        self._settled_ns = now_ns + SETTLE_NS
        self._confirmed_ns: int | None = None
        self._held_ns = now_ns
        """When a holder was last known."""

        self._holdable_ns = now_ns
        """When a node that is heard last had no obstacle to holding the address."""

        self._alone_ns = now_ns
        """Since when this node runs without a majority, and reaches no node that would serve before it."""

        self._is_left_to_serve = False
        self._is_named_in_log: bool | None = None
        self._deleted_ns: int | None = None
        self._proposed: tuple[int, int, int] | None = None
        self._is_leaving = False
        self._is_stopped = False

    # what others read ------------------------------------------------------------------------------------

    def _claims(self) -> list[Claim]:
        """Return the recent claims of all members, with this node's."""
        others = self._others(self._node.clock.monotonic_ns())
        return others if self._own is None else [self._own, *others]

    @property
    def is_holder(self) -> bool:
        return self._lease.held_epoch is not None

    def holder_name(self) -> str:
        """Return the name of the node that has the address, as far as this node hears, or an empty text."""
        holder = best_holder(self._claims())
        return "" if holder is None else self._node.contacts.name_of(holder.member_id)

    def obstacles(self) -> dict[str, str]:
        """Return why nodes cannot hold the address, by their names."""
        name_of = self._node.contacts.name_of
        return {name_of(claim.member_id): claim.obstacle for claim in self._claims() if claim.obstacle}

    def has_no_holder(self) -> bool:
        """Return whether no node has held the address for longer than its move takes."""
        return self._node.clock.monotonic_ns() - self._held_ns > 2 * SILENCE_NS

    def _is_unholdable(self) -> bool:
        """Return whether the address is of no use to any node that is heard, as in a new router's subnet."""
        return self._looked_ns - self._holdable_ns >= FALL_BACK_AFTER_NS

    def problem(self) -> str:
        """Return what is wrong with the shared address on this node, or an empty text."""
        if not self.address:
            return ""
        now_ns = self._node.clock.monotonic_ns()
        lease = self._lease
        if self._is_unholdable() and self._has_majority(now_ns):
            return (
                f"address: no node holds {self.address}, and none can; `raftberry address` says why. After a change "
                "of the network, set a new shared address in Settings"
            )
        if lease.obstacle:
            return f"address: this node cannot hold {self.address}: {lease.obstacle}"
        if lease.rival_for_ns(now_ns) > ANNOUNCE_FOR_NS:
            return (
                f"address: another machine ({lease.rival}) answers for {self.address}; unless it is a node that is "
                "cut off, give it another address, or choose one with `sudo raftberry address set`"
            )
        if self.has_no_holder():
            return f"address: no node holds {self.address}; `raftberry address` says why"
        return ""

    # stopping --------------------------------------------------------------------------------------------

    def leave(self) -> None:
        """Ask to be replaced, because this node is about to stop."""
        self._is_leaving = True
        self._look_soon()

    @property
    def awaits_successor(self) -> bool:
        """Whether this node has the address, and another one could be named."""
        return self._lease.is_wanted and any(
            claim.is_able for claim in self._others(self._node.clock.monotonic_ns())
        )

    def stop(self) -> None:
        """Serve no more, and release the address."""
        if self._is_stopped:
            return
        self._is_stopped = True
        self._due_ns = None
        self._tell(Duty(), has_settings_changed=False)
        if self.address:
            self._send(self._claim(is_able=False, held_epoch=None))
            self._follow_address("", self._node.clock.monotonic_ns())

    # the cycle -------------------------------------------------------------------------------------------

    def on_claim(self, member_id: MemberId, frame: peer_pb2.Frame) -> None:
        message = frame.address_claim
        member = self._node.members.get(member_id)
        if member is None or message.address != self.address:
            return
        claim = Claim(
            member_id=member_id,
            number=member.number,
            boot_count=frame.boot_count,
            is_able=message.is_able,
            held_epoch=message.held_epoch if message.HasField("held_epoch") else None,
            obstacle=message.obstacle[:OBSTACLE_LENGTH_MAX],
        )
        before, _ = self._heard.get(member_id, (None, 0))
        self._heard[member_id] = (claim, self._node.clock.monotonic_ns())
        if claim != before:
            self._look_soon()

    def on_up(self) -> None:
        """Send a claim at once, because a peer has connected."""
        if self.address:
            self._claim_due_ns = 0
            self._look_soon()

    def next_deadline_ns(self) -> int | None:
        return self._due_ns

    def _look_soon(self) -> None:
        if not self._is_stopped:
            self._due_ns = 0
            self._node.request_wake()

    def cycle(self, now_ns: int) -> None:
        settings = self._node.state.settings
        has_changed = self._seen != (settings, settings.version)
        is_due = self._due_ns is not None and (
            now_ns >= self._due_ns or self._node.engine.has_committed_in_term != self._was_leading
        )
        if (has_changed or is_due) and not self._is_stopped:
            self._seen = (settings, settings.version)
            self._was_leading = self._node.engine.has_committed_in_term
            self._due_ns = now_ns + LOOK_EVERY_NS if settings.needs_serving_node else None
            self._look(now_ns, settings, has_changed=has_changed)

    def _look(self, now_ns: int, settings: SettingsTable, *, has_changed: bool) -> None:
        me = self._node.me.member_id
        named = settings.serving
        is_named = (named.member_id, named.boot_count) == (me, self._boot_count)
        if settings.address or not self.is_holder:
            self._deleted_ns = None
        elif self._deleted_ns is None:
            self._deleted_ns = now_ns
        if self._deleted_ns is not None and now_ns - self._deleted_ns < FAREWELL_NS:
            self._due_ns = self._deleted_ns + FAREWELL_NS
            self._tell(self.duty, has_settings_changed=has_changed)
            return
        self._follow_address(settings.address, now_ns)
        was_stalled = now_ns - self._looked_ns > SETTLE_NS
        self._looked_ns = now_ns
        if was_stalled:
            self._alone_ns = now_ns
        if not self.address:
            self._serve_without_address(now_ns, settings, is_named=is_named, has_changed=has_changed)
            return
        view = self._view(now_ns, named, is_named=is_named, was_stalled=was_stalled)
        request = self._lease.step(now_ns, view)
        if was_stalled or not (self._lease.obstacle and all(claim.obstacle for claim in view.claims)):
            self._holdable_ns = now_ns
        # A naming would make an orphaned address this cluster's own, which then takes it without asking.
        if self._is_unholdable() and settings.broker.is_on and not view.is_orphaned:
            self._serve_without_address(now_ns, settings, is_named=is_named, has_changed=has_changed)
        else:
            self._alone_ns = now_ns
            self._is_left_to_serve = False
            duty = Duty(True, named.epoch) if is_named else Duty(self._lease.is_wanted)
            self._tell(duty, has_settings_changed=has_changed)
        own = self._claim(is_able=self._is_able(now_ns, view), held_epoch=self._lease.held_epoch)
        if own != self._own or now_ns >= self._claim_due_ns:
            self._claim_due_ns = now_ns + CLAIM_EVERY_NS
            self._send(own)
        claims = [own, *view.claims]
        if best_holder(claims) is not None:
            self._held_ns = now_ns
        chosen = self._naming.choose(now_ns, named, claims, me)
        if chosen is not None and view.is_settled:
            self._name(chosen.member_id, chosen.boot_count)
        if request is not None:
            self._setter.request(request, self.address, self._finish)

    def _serve_without_address(
        self, now_ns: int, settings: SettingsTable, *, is_named: bool, has_changed: bool
    ) -> None:
        """Serve if this node is named or must stand in. A leader names itself."""
        me = self._node.me.member_id
        named = settings.serving
        # After a restart without a majority, devices find the broker where they last found it.
        stands_in = now_ns - self._started_ns >= SILENCE_NS and (
            named.member_id == me or self._was_named_last()
        )
        self._follow_majority(now_ns, named)
        self._is_left_to_serve &= not is_named
        duty = Duty(True, named.epoch) if is_named else Duty(stands_in or self._is_left_to_serve)
        self._tell(duty, has_settings_changed=has_changed)
        if settings.needs_serving_node and not is_named and not self._is_leaving:
            self._name(me, self._boot_count)

    def _follow_majority(self, now_ns: int, named: ServingNode) -> None:
        """Decide whether this node is left to serve, because it has neither a majority nor the named node."""
        node = self._node
        has_majority = self._has_majority(now_ns)
        own = node.members.get(node.me.member_id)
        if not has_majority and node.state.settings.needs_serving_node and now_ns >= self._claim_due_ns:
            # The claim is a sign of life. A connection is none: a process that hangs keeps it.
            self._claim_due_ns = now_ns + CLAIM_EVERY_NS
            self._send(self._claim(is_able=False, held_epoch=None))
        is_first = own is not None and not any(
            claim.member_id == named.member_id or claim.number < own.number for claim in self._others(now_ns)
        )
        if has_majority or not is_first:
            self._alone_ns = now_ns
        if has_majority:
            # A new leader is about to name itself, and keeps its connections.
            self._is_left_to_serve &= node.engine.is_leader
        elif now_ns - self._alone_ns >= STAND_IN_AFTER_NS:
            self._is_left_to_serve = True

    def _was_named_last(self) -> bool:
        """Return whether the uncommitted log names this node, as long as it has heard no leader since its start."""
        node = self._node
        if node.engine.confirmed_ns() is not None:
            self._is_named_in_log = False
        elif self._is_named_in_log is None:
            self._is_named_in_log = any(
                operation.change_settings.name_serving.member_id == node.me.member_id
                for operation in uncommitted_operations(node.log, node.state.position.index)
            )
        return self._is_named_in_log

    def _finish(self, reply: Reply) -> None:
        self._lease.finish(self._node.clock.monotonic_ns(), reply)
        self._look_soon()

    def _follow_address(self, address: str, now_ns: int) -> None:
        if address != self.address:
            self._setter.close()
            self.address = address
            self._lease = Lease(now_ns)
            self._naming = Naming()
            self._heard.clear()
            self._own = None
            self._is_left_to_serve = False
            self._held_ns = self._holdable_ns = self._looked_ns = self._alone_ns = now_ns
            self._settled_ns = now_ns + SETTLE_NS

    def _view(self, now_ns: int, named: ServingNode, *, is_named: bool, was_stalled: bool) -> View:
        members = self._node.members
        has_majority = self._has_majority(now_ns)
        if was_stalled:
            self._lease.resume(now_ns)
        if was_stalled or not has_majority:
            self._settled_ns = now_ns + SETTLE_NS
        own = members.get(self._node.me.member_id)
        return View(
            number=0 if own is None else own.number,
            numbers=[member.number for member in members.values()],
            epoch=named.epoch,
            is_named=is_named,
            is_orphaned=named.member_id not in members,
            has_majority=has_majority,
            is_settled=now_ns >= self._settled_ns,
            is_leaving=self._is_leaving or own is None,
            claims=self._others(now_ns),
        )

    def _has_majority(self, now_ns: int, grace_ns: int = 0) -> bool:
        confirmed_ns = self._node.engine.confirmed_ns()
        if confirmed_ns is not None:
            self._confirmed_ns = max(self._confirmed_ns or 0, confirmed_ns)
        bound_ns = self._node.consensus_options.leader_fallback_ns + grace_ns
        return self._confirmed_ns is not None and now_ns - self._confirmed_ns <= bound_ns

    def _is_able(self, now_ns: int, view: View) -> bool:
        """Return whether this node may be named. A holder stays able through a long election."""
        return (
            self._lease.can_hold(view)
            and self._has_majority(now_ns, SILENCE_NS if self._lease.is_wanted else 0)
            and self._commit_busy_ns() < DISK_STALL_NS
        )

    def _others(self, now_ns: int) -> list[Claim]:
        members = self._node.members
        return [
            claim
            for claim, heard_ns in self._heard.values()
            if now_ns - heard_ns < SILENCE_NS and claim.member_id in members
        ]

    def _claim(self, *, is_able: bool, held_epoch: int | None) -> Claim:
        me = self._node.me.member_id
        own = self._node.members.get(me)
        return Claim(
            member_id=me,
            number=0 if own is None else own.number,
            boot_count=self._boot_count,
            is_able=is_able,
            held_epoch=held_epoch,
            obstacle=self._lease.obstacle,
        )

    def _send(self, claim: Claim) -> None:
        self._own = claim
        message = peer_pb2.AddressClaim(
            address=self.address, is_able=claim.is_able, held_epoch=claim.held_epoch, obstacle=claim.obstacle
        )
        for member_id in self._node.members:
            if member_id != claim.member_id:
                self._node.send_frame(member_id, lambda frame: frame.address_claim.CopyFrom(message))

    def _name(self, member_id: MemberId, boot_count: int) -> None:
        """Propose a serving node if this node leads, once for a state of the settings."""
        node = self._node
        settings = node.state.settings
        attempt = (node.engine.term, settings.epoch, settings.version)
        if node.engine.has_committed_in_term and not node.writes.is_held and attempt != self._proposed:
            self._proposed = attempt
            node.writes.propose_own([name_serving(ServingNode(member_id, boot_count, settings.epoch + 1))])

    def _tell(self, duty: Duty, *, has_settings_changed: bool) -> None:
        if duty != self.duty or has_settings_changed:
            self.duty = duty
            for listener in tuple(self.listeners):
                listener()
