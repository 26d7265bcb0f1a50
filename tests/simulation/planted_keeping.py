"""Planted bugs that lose, re-time or falsify acknowledged readings, each with its script and its check. See bugs.py."""

from __future__ import annotations

from functools import partial
from typing import Final

from appliance.ingest.spool.placement import LateReadings
from appliance.replication.membership import divergence
from appliance.replication.retention.eviction import Eviction
from appliance.replication.retention.keeper import RetentionKeeper
from appliance.state.corrections import CorrectionTable
from appliance.state.forward.generation import Generation
from appliance.state.forward.position import MarkedPosition
from appliance.state.forward.table import MarkTable
from appliance.state.retention.emptied import EmptiedSeries
from tests.simulation.bugs import Bug, Search
from tests.simulation.keeping import scripts
from tests.simulation.mutation import Patch, mutate
from tests.simulation.world import Mode, Plan


def age_by_any_clock(patch: Patch) -> None:
    """Judge the age of readings by the cluster's time, which one wrong clock can set."""
    mutate(
        patch,
        RetentionKeeper,
        "_continue_search",
        "retention_now_ns(self._node)",
        "self._node.cluster_clock.wall_ns()",
    )


def drop_in_large_steps(patch: Patch) -> None:
    """Drop a twentieth of a full store, however little has arrived."""
    mutate(patch, Eviction, "step", "share=share", "share=max(share, 0.05)")


def merge_moves_own_times(patch: Patch) -> None:
    """Put every spooled reading before one that its node did not know, also if the device has dated it."""
    patch.setattr(LateReadings, "_is_replaced", lambda *_: True)
    mutate(patch, LateReadings, "begin", _WHICH_MOVE, "for reading in record.readings\n        if")


_WHICH_MOVE: Final = """\
if record.time_unix_nano >= broker_end_ns - LAST_MOMENTS_NS
        for reading in record.readings
        if reading.is_arrival and"""


def old_image_is_trusted(patch: Patch) -> None:
    """Let a replica follow a voter that has caught up with it in boots and indexes."""
    patch.setattr(divergence, "has_forgotten", lambda *_: False)


def deleted_correction_returns(patch: Patch) -> None:
    """Leave a deleted correction in the checkpoint."""
    mutate(patch, CorrectionTable, "_delete", "self.records.delete(encode_id(correction.id))", "pass")


def corrections_rest_after_a_restart(patch: Patch) -> None:
    """List the stored corrections after a restart, but apply none."""
    mutate(patch, CorrectionTable, "load", "Corrections.of(self.by_id.values())", "Corrections.of(())")


def emptied_series_vanishes(patch: Patch) -> None:
    """Delete a series with its last reading, although it has roll-ups."""
    patch.setattr(EmptiedSeries, "remember", lambda *_: None)


def late_readings_get_no_mark(patch: Patch) -> None:
    """Mark only the readings that are newer than all others of their series."""
    patch.setattr(Generation, "add", lambda *_: None)


def confirmation_clears_all(patch: Patch) -> None:
    """Clear also the closed marks that the receiver lacks."""
    mutate(patch, MarkedPosition, "confirm", "np.hstack((lacked, self.closed[:, is_unjudged]))", "NO_MARKS")


def drop_counts_no_loss(patch: Patch) -> None:
    patch.setattr(MarkTable, "before_removal", lambda *_: None)


def checkpoint_lacks_late_marks(patch: Patch) -> None:
    mutate(patch, MarkTable, "_load", "stored.closed, stored.late", "stored.closed, NO_MARKS")


BUGS: Final = (
    Bug(late_readings_get_no_mark, scripts.values_change_while_the_leader_does, "not_forwarded"),
    Bug(confirmation_clears_all, scripts.values_change_while_the_leader_does, "not_forwarded"),
    Bug(drop_counts_no_loss, scripts.a_full_store_drops_what_the_receiver_lacks, "loss_not_counted"),
    Bug(checkpoint_lacks_late_marks, scripts.a_house_that_forwards_is_restored, "not_forwarded"),
    Bug(emptied_series_vanishes, scripts.a_series_rests_while_a_follower_is_down, "series_lost"),
    Bug(
        deleted_correction_returns, scripts.a_single_node_restarts_after_corrections_and_deletes, "correction"
    ),
    Bug(
        corrections_rest_after_a_restart,
        scripts.a_single_node_restarts_after_corrections_and_deletes,
        "correction",
    ),
    Bug(corrections_rest_after_a_restart, Search(partial(Plan, mode=Mode.KEEPING, size=1)), "correction"),
    Bug(age_by_any_clock, scripts.a_single_node_starts_years_ahead, "reading_lost"),
    Bug(drop_in_large_steps, scripts.a_foreign_file_fills_a_follower, "dropped_too_much"),
    Bug(merge_moves_own_times, scripts.a_node_that_missed_readings_is_first_up, "time_changed", is_long=True),
    Bug(old_image_is_trusted, scripts.the_only_voter_starts_from_an_old_image, "diverged"),
)
