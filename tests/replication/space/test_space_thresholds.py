"""The sizes at which a node's space changes what it does, each at and beside its threshold."""

from operator import attrgetter

import pytest
from msgspec.structs import replace

from appliance.model import Member, MemberId
from appliance.replication.clocks.cluster_clock import SAMPLE_AGE_MAX_NS
from appliance.replication.options import DROP_OLDEST, REFUSE, NodeOptions
from appliance.replication.space.kept_size import KeptSize
from appliance.replication.space.measurements import DiskObservation, SpaceMeasurements
from appliance.replication.space.monitor import SpaceMonitor
from appliance.replication.space.refusals import MembersWithSpace, SpaceRefusals
from appliance.replication.space.state import evaluate_space
from appliance.replication.space.texts import low_disk_problem, quota_problem, refusal_text
from appliance.storage.store import StorePages
from raftberry.internal.v1.peer_pb2 import ClockSample
from tests.replication.harness import FakeClock

# Readings are dropped from 2,560 bytes on, less the log's 400 + 100. Writes stop at 2,720. The disk's floor is 400.
OPTIONS = NodeOptions(
    store_bytes_max=3_200, when_full=DROP_OLDEST, disk_free_bytes_min=1_600, checkpoint_bytes_min=50
)
REFUSING = {"when_full": REFUSE}
OF_DISK = {"is_quota_of_disk": True}
SHARED = OF_DISK | REFUSING
TRIMMABLE = {"store": 2_060, "journal_bytes": 501, "unstored_bytes": 101, "trimmed_tail_bytes": 400}


def measured_with(store=0, kept=0, free=None, free_pages=0, held=0, options=None, **measured):
    pages = StorePages(store + free_pages + held, store, free_pages)
    return SpaceMeasurements(
        options=replace(OPTIONS, **options or {}),
        observed=DiskObservation(free_bytes=free, store_file_bytes=pages.file_bytes),
        pages=pages,
        store_bytes=store,
        kept_bytes=kept,
        **measured,
    )


def space_with(**state):
    return evaluate_space(measured_with(**state))


@pytest.mark.parametrize(
    ("question", "state", "answer"),
    [
        ("quota.is_tight", {"store": 2_000, "journal_bytes": 559}, False),
        ("quota.is_tight", {"store": 2_000, "journal_bytes": 560}, True),
        ("quota.is_full", {"store": 2_719}, False),
        ("quota.is_full", {"store": 2_720}, True),
        ("quota.write_limit_bytes", {}, 2_720),
        ("capacity_bytes", {"store": 1_000}, 1_560),
        ("capacity_bytes", {"store": 1_000, "options": REFUSING}, 1_720),
        ("capacity_bytes", {"store": 1_000, "free": 1_700}, 100),
        ("capacity_bytes", {"store": 3_000}, 0),
        ("quota.size_bytes", {"disk_quotas_bytes": (2_000,)}, 3_200),
        ("quota.size_bytes", {"disk_quotas_bytes": (2_000,), "options": OF_DISK}, 2_000),
        ("quota.size_bytes", {"kept": 3_000, "journal_bytes": 1_000, "options": OF_DISK}, 5_000),
        ("quota.size_bytes", {"store": 2_000, "disk_quotas_bytes": (1_999, 2_000), "options": SHARED}, 2_000),
        ("quota.size_bytes", {"store": 4_000, "disk_quotas_bytes": (2_000,), "options": SHARED}, 3_200),
        ("high_watermark_bytes", {}, 2_060),
        ("high_watermark_bytes", {"options": {"watch_keep_bytes": 60}}, 2_500),
        ("high_watermark_bytes", {"free": 1_900}, 300),
        ("high_watermark_bytes", {"free": 1_000}, 100),
        ("excess_bytes", {"store": 2_100, "kept": 2_070}, 30),
        ("excess_bytes", {"store": 2_100, "options": REFUSING}, 0),
        ("excess_bytes", {"store": 1_000, "free": 400}, 900),
        ("excess_bytes", {"store": 1_000, "free": 399}, 0),
        ("own_excess_bytes", {"store": 2_100, "kept": 2_070}, 40),
        ("own_excess_bytes", {"store": 2_100, "kept": 2_070, "options": OF_DISK}, 30),
        # 5% of the quota less the log's growth are 60 bytes. On the disk it is a quarter of the way to the floor.
        ("is_drop_urgent", {"store": 2_120}, False),
        ("is_drop_urgent", {"store": 2_121}, True),
        ("is_drop_urgent", {"store": 150, "free": 600}, False),
        ("is_drop_urgent", {"store": 151, "free": 600}, True),
        ("is_drop_urgent", {"store": 100, "free": 300}, False),
        ("is_drop_urgent", {"store": 101, "free": 400}, True),
        ("may_free_soon", {"store": 2_060}, False),
        ("may_free_soon", {"store": 2_061}, True),
        ("may_free_soon", {"store": 2_061, "refusal_reason": "keys"}, False),
        ("may_free_soon", TRIMMABLE, True),
        ("may_free_soon", {"holds_deleted_readings": True}, True),
        ("may_free_soon", {"holds_deleted_readings": True, "free": 399}, False),
        ("may_free_soon", {"free": 1_000, "held": 600, "options": REFUSING}, True),
        ("may_free_soon", {"store": 1, "free": 1_000, "held": 599, "options": REFUSING}, False),
        ("log.checkpoint_allows_trim", TRIMMABLE, True),
        ("log.checkpoint_allows_trim", TRIMMABLE | {"store": 2_058}, False),
        ("log.checkpoint_allows_trim", TRIMMABLE | {"journal_bytes": 500}, False),
        ("log.checkpoint_allows_trim", TRIMMABLE | {"unstored_bytes": 100}, False),
        ("log.checkpoint_allows_trim", TRIMMABLE | {"unstored_bytes": 0, "is_checkpointing": True}, True),
        ("log.checkpoint_allows_trim", TRIMMABLE | {"trimmed_tail_bytes": 399}, False),
        ("log.checkpoint_allows_trim", TRIMMABLE | {"trimmed_tail_bytes": None}, False),
        ("log.history_bytes", {"store": 2_560}, 400),
        ("log.history_bytes", {"journal_bytes": 2_720}, 400),
        ("log.history_bytes", {"journal_bytes": 2_720, "options": REFUSING}, 400),
        ("log.history_bytes", {"store": 2_720}, 400),
        ("log.history_bytes", {"store": 800, "free": 1_000}, 100),
        ("segment_bytes_max", {"store": 2_060}, None),
        ("segment_bytes_max", {"store": 2_080}, 65),
        ("segment_bytes_max", {"store": 640, "free": 0}, 20),
        ("segment_bytes_max", {"journal_bytes": 2_560}, 100),
        (low_disk_problem, {"store": 90, "free": 1_600}, ""),
        (low_disk_problem, {"store": 90, "free": 399}, ""),
        (low_disk_problem, {"store": 90, "free": 1_599, "options": REFUSING}, ""),
        (low_disk_problem, {"store": 90}, ""),
        (quota_problem, {"store": 1_959}, ""),
        (quota_problem, {"store": 1_960, "options": REFUSING}, ""),
        (quota_problem, {"store": 2_720}, ""),
    ],
)  # fmt: skip
def test_a_space_answers_by_its_sizes(question, state, answer):
    ask = question if callable(question) else attrgetter(question)
    assert ask(space_with(**state)) == answer


@pytest.mark.parametrize(
    ("question", "state", "words"),
    [
        (quota_problem, {"store": 1_960, "journal_bytes": 439}, "the store is 74% full: from 80% on"),
        (low_disk_problem, {"store": 90, "free": 1_599}, "leave only 0 MiB of the disk free"),
        (refusal_text, {"store": 3_199}, "store is 99% full (3199 bytes, limit 85%)"),
        (refusal_text, {"store": 3_000}, "retention; the oldest readings are being dropped"),
        (refusal_text, {"store": 3_000, "refusal_reason": "keys"}, "retention; keys"),
        (refusal_text, TRIMMABLE | {"store": 3_000}, "retention; a checkpoint is making room"),
        (refusal_text, {"store": 3_000, "options": REFUSING}, "retention; delete series"),
        (refusal_text, {"store": 1_000, "free": 500}, "of it, and the oldest readings are being dropped"),
        (
            refusal_text,
            {"store": 1_000, "free": 500, "refusal_reason": "keys"},
            "of it, remove other files; keys",
        ),
    ],
)
def test_a_full_store_says_what_happens_next(question, state, words):
    assert words in question(space_with(**state))


@pytest.mark.parametrize(
    ("state", "kept", "is_charging"),
    [
        ({"store": 2_059, "free": 9_000}, 2_059, False),
        ({"store": 2_060, "free": 9_000}, 2_060, True),
        ({"store": 2_100, "free": 9_000, "options": REFUSING}, 2_060, False),
        ({"store": 2_100, "free": 399}, 899, False),
        ({"store": 2_100}, 0, True),
    ],
)
def test_a_store_keeps_what_fits_a_known_disk_and_is_charged_from_its_limit_on(state, kept, is_charging):
    space = SpaceMonitor(OPTIONS, KeptSize(MemberId(1), None, 0, last_index=0))
    space.evaluate(measured_with(**state))
    assert space.kept.size_bytes == kept
    assert any(space.kept.begin_checkpoint(1)[2][-8:]) is is_charging


@pytest.mark.parametrize(
    ("after", "watermark", "kept"), [(1_040, 2_000, 1_030), (1_400, 2_000, 1_375), (1_400, 900, 1_275)]
)
def test_charged_entries_have_their_share_of_the_growth_but_no_more_than_their_size(after, watermark, kept):
    size = KeptSize(MemberId(1), None, 1_000, last_index=7)
    size.note_space(0, is_full=True)
    size.note_entry(7, 75)
    size.note_entry(8, 20)
    size.note_entry(9, 5)
    record = size.begin_checkpoint(100)[2]
    size.checkpointed(1_000, after, watermark)
    assert size.size_bytes == kept

    restarted = KeptSize(MemberId(1), record, after, last_index=10)
    restarted.note_entry(10, 30)
    restarted.note_entry(11, 70)
    restarted.note_space(0, is_full=True)
    assert int.from_bytes(restarted.begin_checkpoint(100)[2][-8:]) == 1_075 + 70
    restarted.note_entry(12, 50)
    restarted.reset(500)
    assert int.from_bytes(restarted.begin_checkpoint(100)[2][-8:]) == 600


def test_a_passing_refusal_lasts_after_three_seconds_and_is_logged_once_each_time(caplog):
    caplog.set_level("INFO")
    clock = FakeClock()
    refusals = SpaceRefusals(clock)
    for _ in range(2):
        refusals.note("", may_pass=True)
        for step_ns, lasting in ((0, ""), (2_999_999_999, ""), (1, "full"), (1, "full")):
            clock.now_ns += step_ns
            refusals.note("full", may_pass=True)
            assert refusals.lasting == lasting
    assert caplog.messages == ["full", "there is space again: accepting writes", "full"]


def test_a_members_word_on_its_space_holds_until_it_is_old_or_replaced():
    clock, one = FakeClock(), MemberId(1)
    spaces, members = MembersWithSpace(clock), {one: Member(one, "n1", 1, "x:1")}

    def known():
        asked = (
            spaces.has_reported_space(one),
            spaces.lacks_majority(members),
            spaces.excess_bytes(members, 0),
        )
        return *asked, spaces.refusal_of_leader(one)

    for sample, answers in (
        (ClockSample(no_room="full", disk_excess_bytes=7), (False, True, 7, "the leader has no space: full")),
        (ClockSample(majority_refusal="others"), (True, False, 0, "others")),
    ):
        spaces.on_report(one, sample)
        clock.now_ns += SAMPLE_AGE_MAX_NS
        assert known() == answers
        clock.now_ns += 1
        assert known() == (False, False, 0, "")


@pytest.mark.parametrize(("log_bytes", "kept"), [(0, 600), (1, 1_000)])
def test_a_store_that_shrinks_by_charged_entries_may_grow_back(log_bytes, kept):
    size = KeptSize(MemberId(1), None, 500, last_index=0)
    size.note_space(0, is_full=True)
    size.note_entry(1, log_bytes)
    size.begin_checkpoint(log_bytes)
    size.checkpointed(1_000, 600, 2_000)
    assert size.size_bytes == kept


@pytest.mark.parametrize(
    ("mib", "state", "text"),
    [
        ({"store": 9, "free": 16}, {}, ""),
        (
            {"store": 9, "free": 10},
            {},
            "10 MiB free (limit 16 MiB, storage.disk_free_min): refusing writes; "
            "Raftberry uses 9 MiB of it, and 6 MiB must be freed: remove other files or delete series",
        ),
        (
            {"store": 5, "free": 10},
            {"holds_deleted_readings": True},
            "and 6 MiB must be freed: remove other files",
        ),
        (
            {"store": 6, "free": 10},
            {"holds_deleted_readings": True},
            "and the space of deleted readings is being freed, retry later",
        ),
        (
            {"held": 6, "free": 10},
            {},
            "and a backup or a snapshot holds the space of deleted readings, retry later",
        ),
        (
            {"free_pages": 20, "free": 0},
            {},
            "0 MiB free (limit 4 MiB, a quarter of storage.disk_free_min): refusing writes; "
            "Raftberry uses 0 MiB of it, and 4 MiB must be freed: remove other files",
        ),
    ],
)
def test_a_full_disk_says_its_limit_and_what_would_help(mib, state, text):
    options = REFUSING | {"store_bytes_max": 1 << 30, "disk_free_bytes_min": 16 << 20}
    space = space_with(**{name: size << 20 for name, size in mib.items()}, options=options, **state)
    refusal = refusal_text(space)
    assert refusal.endswith(text) if text else not refusal
