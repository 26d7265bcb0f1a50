"""Planted bugs in the broker, with the checks that must find them. See bugs.py."""

from __future__ import annotations

from functools import partial
from typing import Final

from appliance.ingest.spool.placement import LateReadings
from appliance.ingest.spool.spool import Spool, SpoolContents
from appliance.mqtt.broker.commits.committer import Committer
from appliance.mqtt.broker.commits.overlay import RetainedOverlay
from appliance.mqtt.broker.commits.spooling import SpoolingCommitter
from appliance.mqtt.broker.sessions import receiver
from appliance.mqtt.broker.sessions.commit_queue import CommitQueue
from appliance.mqtt.broker.sessions.router import Router
from appliance.mqtt.broker.sessions.sender import PublishSender
from appliance.state.broker.sessions import SessionTable
from appliance.state.broker.stamps import RetainedStamps, Stamp
from appliance.state.broker.table import BrokerTable
from appliance.times.hangs import HangWatch
from tests.ingest.spool.memory import MemorySpoolFile
from tests.simulation.bugs import Bug, Search
from tests.simulation.mutation import Patch, mutate
from tests.simulation.schedule import SECOND_NS
from tests.simulation.world import Mode, Plan


def early_puback(patch: Patch) -> None:
    """Acknowledge a message when the committer has it."""
    mutate(
        patch, CommitQueue, "_pass_on", "awaited.append((item_number, item.on_durable))", "item.on_durable()"
    )


def queue_lost_at_a_move(patch: Patch) -> None:
    """Rebuild the sessions without their queues."""
    mutate(patch, BrokerTable, "queued", "self.sessions.deliveries.capture_records()", "[]")


def retained_lost_at_a_move(patch: Patch) -> None:
    mutate(patch, BrokerTable, "contents", "*self.retained.sizes,", "")


def retained_in_another_entry(patch: Patch) -> None:
    """Let the retained value wait like a message of QoS 0, behind the acknowledged entry."""
    later = "message=message, on_durable=callback); self._commits.add(*changes"
    old = "*changes, message=converted, on_durable=callback, urgency=urgency, pause_ns=pause_ns"
    mutate(patch, Router, "route", old, later)


def reading_left_to_the_merge(patch: Patch) -> None:
    """Let a named node store a retained value without its reading, as only a fallback broker may."""
    rows = "() if kind is ItemKind.SPOOLED else readings"
    mutate(patch, Committer, "add", "backlog.add(changes, readings,", f"backlog.add(changes, {rows},")


def packet_ids_not_stored(patch: Patch) -> None:
    patch.setattr(SessionTable, "hold_id", lambda *_: 0)


def repeated_operation_applied(patch: Patch) -> None:
    """Store the readings of an operation again when it is submitted again."""
    mutate(patch, BrokerTable, "is_repeated", "return True", "del operation.changes[:]; return False")


def wills_of_a_replaced_node(patch: Patch) -> None:
    mutate(patch, CommitQueue, "add", "item.kind = ItemKind.WILL", "pass")


def spooled_readings_by_the_clock(patch: Patch) -> None:
    patch.setattr(LateReadings, "begin", lambda *_: None)


def returning_device_passes_for_late(patch: Patch) -> None:
    patch.setattr(SpoolingCommitter, "note_client", lambda _: None)


def fallback_moves_its_readings(patch: Patch) -> None:
    """Move the readings of any lone node before one that it did not know, although that one is older."""
    patch.setattr(LateReadings, "_is_replaced", lambda *_: True)


def time_of_waking(patch: Patch) -> None:
    """Store what a node reads after a hang with the time of its waking."""
    patch.setattr(HangWatch, "arrival_ns", HangWatch.note_running)


def repeated_value_not_stamped(patch: Patch) -> None:
    """Leave out a value that the state has, although a member may have stood in."""
    mutate(patch, SpoolingCommitter, "check_majority", "self._fallback_stamp = self._stamp", "pass")


def stale_id_hides_a_message(patch: Patch) -> None:
    patch.setattr(receiver, "_digest_of", lambda _: 1)


def ids_without_digests(patch: Patch) -> None:
    patch.setattr(receiver, "_digest_of", lambda _: 0)


def spool_replaces_the_successors_retained(patch: Patch) -> None:
    patch.setattr(RetainedStamps, "of", lambda *_: Stamp())


def no_overlay(patch: Patch) -> None:
    patch.setattr(RetainedOverlay, "covered_topics", lambda _: [])


def lone_retained_dropped(patch: Patch) -> None:
    patch.setattr(SpoolContents, "last_changes", lambda *_: {})


def spool_lost_at_a_stop(patch: Patch) -> None:
    patch.setattr(MemorySpoolFile, "size_bytes", lambda _: 0)


def acknowledged_before_the_spool_is_written(patch: Patch) -> None:
    patch.setattr(Spool, "durable_number", property(lambda spool: spool.last_number))


def qos_2_repeated_without_a_commit(patch: Patch) -> None:
    """Send a message that is in flight again at once, although the state may be outdated."""
    mutate(
        patch,
        PublishSender,
        "_enter_window",
        "self._store_phase(delivery, DeliveryPhase.STORING_ID, delivery.phase)",
        "pass",
    )


def never_alone(patch: Patch) -> None:
    patch.setattr(SpoolingCommitter, "acknowledges_alone", False)


_KINDS: Final = frozenset(
    {"crash_leader", "crash_all", "pause_leader", "isolate_leader", "isolate_one", "transfer", "checkpoint"}
)

_MOVES: Final = Search(
    partial(Plan, mode=Mode.BROKER, size=3, fault_ns=15 * SECOND_NS, kinds=_KINDS, operations_per_second=5)
)
"""Short runs in which the broker often moves, and little else writes."""

BUGS: Final = (
    Bug(queue_lost_at_a_move, _MOVES, "broker_queued"),
    Bug(retained_lost_at_a_move, _MOVES, "broker_retained"),
    Bug(retained_in_another_entry, _MOVES, "broker_stored"),
    Bug(packet_ids_not_stored, _MOVES, "broker_once"),
    Bug(repeated_operation_applied, _MOVES, "broker_once"),
    Bug(wills_of_a_replaced_node, _MOVES, "broker_will"),
)
"""The bugs that seeds find. The others have scripts in test_alone.py."""
