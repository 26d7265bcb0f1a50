"""Planted bugs in the broker, with the checks that must find them. See planted.py."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from appliance.mqtt.broker.sessions.commit_queue import CommitQueue
from appliance.mqtt.broker.sessions.router import Router
from appliance.state.broker.sessions import SessionTable
from appliance.state.broker.table import BrokerTable
from tests.simulation.mutation import Patch, mutate

Plant = Callable[[Patch], None]


def early_puback(patch: Patch) -> None:
    """Acknowledge a message when the committer has it."""
    mutate(
        patch, CommitQueue, "_pass_on", "self._awaited.append((ticket, item.on_durable))", "item.on_durable()"
    )


def queue_lost_at_a_move(patch: Patch) -> None:
    """Rebuild the sessions without their queues."""
    mutate(patch, BrokerTable, "contents", "list(sessions.places)", "[]")


def retained_lost_at_a_move(patch: Patch) -> None:
    mutate(patch, BrokerTable, "contents", ", *self.retained.sizes", "")


def retained_in_another_entry(patch: Patch) -> None:
    """Let the retained value wait like a message of QoS 0, behind the acknowledged entry."""
    later = "self._commits.add(message=message, on_durable=callback); self._commits.add(*changes)"
    old = "self._commits.add(*changes, message=message if has_readings else None, on_durable=callback)"
    mutate(patch, Router, "route", old, later)


def packet_ids_not_stored(patch: Patch) -> None:
    patch.setattr(SessionTable, "hold_id", lambda *_: 0)


def repeated_operation_applied(patch: Patch) -> None:
    """Store the readings of an operation again when it is submitted again."""
    mutate(patch, BrokerTable, "is_repeated", "return True", "del operation.changes[:]; return False")


BROKER_BUGS: Final[dict[Plant, str]] = {
    early_puback: "broker_stored",
    queue_lost_at_a_move: "broker_queued",
    retained_lost_at_a_move: "broker_retained",
    retained_in_another_entry: "broker_stored",
    packet_ids_not_stored: "broker_once",
    repeated_operation_applied: "broker_once",
}
