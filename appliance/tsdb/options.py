"""The options of the engine: its bounds, and the sizes at which readings move on in the store."""

from __future__ import annotations

from msgspec import Struct, field

from appliance import limits
from appliance.limits import KIB, MIB


class SegmentSizes(Struct, frozen=True):
    """The thresholds at which readings move from memory into segments, tails and blocks. Members may differ in them."""

    memory_readings_max: int = 1 << 19
    """The number of readings in memory at which a checkpoint is due. With eight times as many, leaders were lost."""

    own_tail_readings_min: int = 2_048
    """The number of readings in a checkpoint or compaction from which a series gets its own tail and blocks.

    About a block's worth. Fewer would wait in a tail, which each checkpoint writes again.
    """

    rewritten_bytes_max: int = 8 * MIB
    """The stored readings that a checkpoint's last transaction writes again, and likewise the summaries.

    About the size of a full head, and enough for the tails of 2,000 series.
    """

    segments_per_compaction: int = 16
    """Segments of one level that are compacted into one of the next. More means less rewriting, and slower queries."""

    batch_readings_max: int = 1 << 17
    """The readings in one transaction of a compaction, and those that a checkpoint encodes at once.

    It bounds the memory, and the time for which a compaction keeps the disk busy.
    """

    slice_bytes: int = 512 * KIB
    """The size of each early transaction of a checkpoint, so that commits of the log never wait long for the disk."""

    names_per_slice: int = 2_000
    """The records of new series' names in one such transaction."""

    purged_blocks_max: int = 2_048
    """The blocks of dropped readings that one transaction deletes. It reads each of them: 16 MB."""


class SummarySizes(Struct, frozen=True):
    """When summaries of blocks are written, and how large they are. Members may differ in these."""

    row_readings_min: int = 2_048
    """The least readings of an average row: about a block's worth, so that summaries add 1 to 2% to the store."""

    record_rows_max: int = 4_096
    """The most rows of a record: 250 KB. A late block rewrites one."""

    due_blocks: int = 16
    """The newest blocks that wait for one record. A record for each block would add half to what it writes."""

    backfill_readings_max: int = 1 << 21
    """The readings that one step of the backfill, or of retention in a record of texts, decodes. Checkpoints wait."""

    @property
    def due_readings(self) -> int:
        """The readings in new blocks that are worth a record, however few the blocks are."""
        return self.due_blocks * self.row_readings_min


class TsdbOptions(Struct, frozen=True):
    """Bounds and sizes of the engine."""

    series_max: int = limits.SERIES_MAX
    """It decides which writes are refused, so it is the same on every member."""

    page_bytes: int = limits.PAGE_BYTES
    """Blocks are cut to fill the store's pages. This size is used for a store without a page size."""

    segments: SegmentSizes = field(default_factory=SegmentSizes)
    summaries: SummarySizes = field(default_factory=SummarySizes)
