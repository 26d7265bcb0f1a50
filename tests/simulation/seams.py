"""Replacements in production modules while a simulation runs: PySyncObj's clock and random source, and tiny sizes.

Invariant: outside of `applied` every module is unchanged. Sizes are bounds, never rules: a cluster that works with
megabytes must work with kilobytes, and then checkpoints, trims and snapshots happen all the time.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FunctionType, ModuleType
from typing import cast

import pysyncobj.syncobj as syncobj

from appliance import limits
from appliance.alarms import keeper, node_problems, notification_queue, notifications
from appliance.consensus import confirmations, deferral, flow, link_probe, log, snapshot_chunks
from appliance.mqtt.broker.commits import spooling
from appliance.replication.clocks.exchange import ClockExchange
from appliance.replication.membership import catch_up
from appliance.replication.retention import watched_roll_ups
from appliance.replication.space import log_limits, log_sizes
from appliance.replication.upkeep.housekeeping import Housekeeping
from appliance.replication.writes import follower_proposals, next_entry, proposals
from appliance.state import small_writes
from appliance.state.alarms import instances, meter_window
from appliance.state.retention import clock as retention_clock
from appliance.storage import ring_journal
from appliance.tsdb.series import stats
from appliance.tsdb.series.stats import GROUP_BITS, GROUPS_PER_STEP, FrozenStats
from appliance.util.capture import CAPTURED_PER_STEP, Capture
from tests.simulation.guards import watched

Owner = ModuleType | FunctionType | type
Sizes = tuple[tuple[Owner, str, object], ...]

_TINY: tuple[tuple[Owner, str, tuple[object, ...]], ...] = (
    (log_sizes, "BUCKET_BYTES", (200,)),
    (snapshot_chunks, "SNAPSHOT_CHUNK_BYTES", (600, 2_000, 6_000)),
    (next_entry, "BATCH_BYTES_TARGET", (1_500, 6_000)),
    (next_entry, "ENTRY_OPERATIONS_MAX", (7, 40)),
    (flow, "PEER_IN_FLIGHT_BYTES_MAX", (4_000,)),
    (deferral, "QUICK_COMMIT_NS_MAX", (deferral.QUICK_COMMIT_NS_MAX, deferral.PAUSE_NS)),
    (deferral, "SUSPENSION_NS", (deferral.SUSPENSION_NS, 5_000_000, 0, 0)),
    (log, "LOG_SLICE_ENTRIES_MAX", (5,)),
    (log, "LOG_SLICE_BYTES_MAX", (1_200,)),
    (proposals, "PROPOSALS_PENDING_MAX", (40, 200)),
    (follower_proposals, "PROPOSALS_PENDING_MAX", (30, 150)),
    (stats, "GROUP_BITS", (0, 2, GROUP_BITS)),
    (cast(FunctionType, FrozenStats.copy_some), "__defaults__", ((1,), (4,), (GROUPS_PER_STEP,))),
    (cast(FunctionType, Capture.capture_some), "__defaults__", ((1,), (4,), (CAPTURED_PER_STEP,))),
    (small_writes, "MERGED_READINGS_MIN", (2, small_writes.MERGED_READINGS_MIN)),
    # A probe and an echo must fit into a simulated lane together.
    (link_probe, "PING_BYTES_MAX", (28_000,)),
)
_SHORT: tuple[tuple[Owner, str, tuple[object, ...]], ...] = (
    (log_sizes, "BUCKET_BYTES", (1,)),
    (snapshot_chunks, "SNAPSHOT_CHUNK_BYTES", (150, 400, 30_000)),
    (next_entry, "ENTRY_OPERATIONS_MAX", (1, 2, 100)),
    (flow, "PEER_IN_FLIGHT_BYTES_MAX", (150, 30_000, 30_000)),
    (log, "LOG_SLICE_ENTRIES_MAX", (1, 1, 3, 100)),
    (log_limits, "room_for_absent_bytes", (lambda *_: 0, lambda *_: 0, log_limits.room_for_absent_bytes)),
    # Disk space and wall clocks are no subjects of this mode, and would take a fifth of its CPU.
    (ClockExchange, "_step", (lambda _: None,)),
    (ClockExchange, "on_up", (lambda *_: None,)),
    (Housekeeping, "_evaluate_space", (lambda _: None,)),
)
"""A short schedule has only a few dozen entries, so its bounds begin at one."""

TINIEST: Sizes = tuple((module, name, sizes[0]) for module, name, sizes in _TINY)

SPOOL_TIMES = ((spooling, "ALONE_AFTER_NS", 1_000_000_000), (spooling, "WRITE_DELAY_NS", 500_000_000))
"""Short times, so that the faults of a run outlast them."""

KEEPING_SIZES: Sizes = (
    (retention_clock, "PROBATION_NS", 4_000_000_000),
    (snapshot_chunks, "SNAPSHOT_CHUNK_BYTES", 16_000),
)
"""A lag of retention is made up within a run, and a store with a history fits into a few chunks."""

ALARM_TIMES: Sizes = (
    (limits, "ALARM_TIME_MIN_NS", 100_000_000),
    (limits, "ALARM_REPEAT_MIN_NS", 100_000_000),
    (instances, "END_AFTER_MIN_NS", 400_000_000),
    (instances, "ENTRY_EVERY_MIN_NS", 200_000_000),
    (keeper, "POSTPONE_NS", 200_000_000),
    (watched_roll_ups, "INTERVAL_NS", 500_000_000),
    (meter_window, "PARTS", 10**12),
    (confirmations, "OUTAGE_NS", 2_000_000_000),
    (node_problems, "POLL_EVERY_NS", 200_000_000),
    (node_problems, "NOTIFY_AFTER_NS", 3_000_000_000),
    (catch_up, "ANSWERS_WITHIN_NS", 1_000_000_000),
    (node_problems, "END_AFTER_NS", 1_000_000_000),
    (notification_queue, "NEXT_AFTER_NS", 300_000_000),
    (notification_queue, "RETRY_MIN_NS", 200_000_000),
    (notification_queue, "RETRY_MAX_NS", 1_000_000_000),
    (notifications, "REPORTS_WITHIN_NS", 3_000_000_000),
    (notifications, "REPORT_TIMEOUT_NS", 2_000_000_000),
    (notifications, "REPORT_AGAIN_NS", 200_000_000),
)
"""Times so short that alarms begin and end all the time."""


def draw_sizes(rng: random.Random) -> Sizes:
    """Draw each size independently: an event that is rare with one combination is common with another."""
    return tuple((module, name, rng.choice(sizes)) for module, name, sizes in _TINY)


def draw_short_sizes(rng: random.Random) -> Sizes:
    return tuple((module, name, rng.choice(sizes)) for module, name, sizes in _SHORT)


@contextmanager
def applied(
    seconds: Callable[[], float], rng: random.Random, sizes: Sizes, counts: Counter[str]
) -> Iterator[None]:
    """Replace the clock, the random source and the sizes, and count in `counts` how often the guard's rules act.

    `seconds` reads the clock of the machine whose code runs.
    """
    rebound: list[tuple[Owner, str, object]] = [
        (syncobj, "monotonicTime", seconds),
        (syncobj, "random", rng),
        (ring_journal, "RETRY_COMMITS", 20),
        *watched(counts),
        *sizes,
    ]
    kept = [(module, name, getattr(module, name)) for module, name, _ in rebound]
    for module, name, value in rebound:
        setattr(module, name, value)
    try:
        yield
    finally:
        for module, name, value in kept:
            setattr(module, name, value)
