"""Planted bugs in the journal's ring."""

from __future__ import annotations

from collections.abc import Callable

from appliance.storage import ring_journal, ring_pages
from appliance.storage.ring_journal import RingJournal
from tests.simulation.mutation import Patch, mutate


def _mutate_choice(patch: Patch, old: str, new: str) -> None:
    """Change the choice of the pages that count, also under the name by which the journal has imported it."""
    mutate(patch, ring_pages, "pages_of_lap", old, new)
    patch.setattr(ring_journal, "pages_of_lap", ring_pages.pages_of_lap)


def ring_earlier_lap(patch: Patch) -> None:
    """Count the pages of the lap before, too."""
    mutate(patch, ring_pages, "_decode_page", "sector.lap != lap", "sector.lap < max(lap - 1, 1)")


def ring_gap_ends_log(patch: Patch) -> None:
    """End the log at an older page, although a page of this lap follows."""
    _mutate_choice(patch, "if lap in laps:", "if False:")


def ring_damage_is_torn(patch: Patch) -> None:
    """End the log at a bad page that has no older sector."""
    _mutate_choice(patch, "elif laps <= {lap}:", "elif False:")


def ring_torn_is_damage(patch: Patch) -> None:
    """Take a torn last page for damage."""
    _mutate_choice(patch, "elif laps <= {lap}:", "elif lap in laps:")


def ring_garbled_stays(patch: Patch) -> None:
    """Leave a garbled sector in its page for a later lap."""
    mutate(patch, RingJournal, "_drain", "while self._pages_to_blank:", "while False:")


def ring_lap_before_entries(patch: Patch) -> None:
    """Begin the next lap in a transaction of its own, before the entries drain."""
    mutate(
        patch,
        RingJournal,
        "_drain",
        "self._backing.commit([*_operations_of(lap), *operations, BeginLap(lap.number + 1)])",
        "self._backing.commit([BeginLap(lap.number + 1)]); self._backing.commit([*_operations_of(lap), *operations])",
    )


def ring_drain_without_peers(patch: Patch) -> None:
    """Drain the entries of a lap, but not the memory of the peers."""
    mutate(patch, ring_journal, "_operations_of", "if lap.peers is not None:", "if False:")


def ring_vote_in_page(patch: Patch) -> None:
    """Write a new term or vote as a page, which has no field for them."""
    mutate(patch, ring_journal, "_promises_no_more", "new.term == old.term and new.vote == old.vote and ", "")


def ring_trim_in_page(patch: Patch) -> None:
    """Write a trim or a truncation as a page, which has no field for them."""
    mutate(patch, ring_journal, "_as_page", "case _:", "case Append() | SetHardState():")


def ring_unnoticed_loss(patch: Patch) -> None:
    """Write entries as a page although they do not raise the high index."""
    mutate(
        patch,
        ring_journal,
        "_as_page",
        "added[-1][1] > high_index:\n                entries += added\n                high_index = added[-1][1]",
        "True:\n                entries += added",
    )


def ring_trusts_unflushed(patch: Patch) -> None:
    """Leave the pages of the last process in the ring at a start."""
    mutate(patch, RingJournal, "begin_boot", "self.commit(())", "pass")


def ring_before_level(patch: Patch) -> None:
    """Begin the ring while other members have an earlier version."""
    mutate(patch, RingJournal, "_try_to_create_ring", "if not self._may_create_ring:", "if False:")


BUGS: dict[str, tuple[Callable[[Patch], None], str, str]] = {
    plant.__name__: (plant, fault, check)
    for plant, fault, check in (
        (ring_earlier_lap, "restart_storm", "same_in_ring|amnesia"),
        (ring_damage_is_torn, "bad_page", "same_in_ring"),
        (ring_lap_before_entries, "restart_storm", "one_write"),
        (ring_drain_without_peers, "restart_storm", "same_in_ring"),
        (ring_vote_in_page, "transfer", "same_in_ring"),
        (ring_trim_in_page, "restart_storm", "same_in_ring"),
        (ring_before_level, "", "may_go_back"),
    )
}
"""Name -> the bug, the kind of fault that shows it (none: an upgrade), and the checks that may find it."""
