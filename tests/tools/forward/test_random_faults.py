"""Whatever the cuts, restarts, late readings, imports and trims of the log, no acknowledged reading is skipped."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import pytest

from appliance import errors
from appliance.tools.forward import backlog_reader, pacing
from tests.tools.forward.model import BEGIN_NS, FLUSH_S, SECOND, Killed, World

pytestmark = pytest.mark.slow

KEYS = [(f"hall{sensor}", metric, False) for sensor in (1, 12, 2) for metric in ("bar", "volt")]
DAY = 86_400 * SECOND


class Story:
    """Random events. The invariants are checked after each."""

    def __init__(self, seed):
        self.random = Random(seed)
        self.world = World(syncs_first=seed % 3 == 0)
        # As in a real cluster, the first entry has no readings.
        self.world.cluster.write({})
        self.value = 0
        self.has_trims = seed % 2 == 0
        self.indexes = {}
        """The log index at which each reading was first written."""

    def write(self, key, times):
        self.value += 1
        self.world.cluster.write({key: dict.fromkeys(times, float(self.value))})
        for time in times:
            self.indexes.setdefault((key, time), len(self.world.cluster.log))

    def new_reading(self):
        self.write(self.random.choice(KEYS), [self.world.time_ns() + self.random.randrange(1_000)])

    def late_reading(self):
        time = self.world.time_ns() - self.random.randrange(self.random.choice((100 * SECOND, 30 * DAY)))
        self.write(self.random.choice(KEYS), [time, self.world.time_ns()])

    def future_reading(self):
        self.write(self.random.choice(KEYS), [self.world.time_ns() + 1_000 * DAY])

    def overwrite(self):
        key = self.random.choice(KEYS)
        if times := self.world.cluster.series.get(key):
            self.write(key, [self.random.choice(list(times))])

    def import_file(self):
        first = BEGIN_NS - self.random.randrange(60 * DAY)
        step = self.random.choice((SECOND, 600 * SECOND))
        self.write(self.random.choice(KEYS), range(first, first + self.random.randrange(1, 130) * step, step))

    def trim(self):
        if self.has_trims:
            self.world.cluster.trimmed = len(self.world.cluster.log)

    def restore(self):
        if self.has_trims:
            self.world.kill()
            self.world.cluster.cluster_id += "'"

    def start(self):
        self.world.start(
            is_once=self.random.random() < 0.2 and self.world.receiver.syncs_first,
            memory_bytes=self.random.choice((1_000, 8_000, 10**6)),
            start_ns=self.world.time_ns() - DAY
            if self.random.random() < 0.1 and self.world.stored()
            else None,
        )

    def change_link(self):
        receiver = self.world.receiver
        receiver.is_down = self.random.random() < 0.4
        receiver.lines_per_s = self.random.choice((5, 50, 10**6))

    def refuse_series(self):
        metric = self.random.choice(("bar", "none", "none"))
        self.world.receiver.refuses = lambda line: line.startswith(metric)

    def fill_store(self):
        self.world.cluster.is_full = self.random.random() < 0.3

    def fault(self):
        chance = self.random.random()
        if chance < 0.01:
            raise Killed
        if chance < 0.03:
            raise errors.OutcomeUnknown("no answer")

    def tell(self, event_count):
        world = self.world
        events = {
            self.new_reading: 30,
            self.late_reading: 8,
            self.future_reading: 1,
            self.overwrite: 8,
            self.import_file: 5,
            self.trim: 4,
            self.restore: 1,
            self.start: 3,
            world.kill: 2,
            self.change_link: 6,
            self.refuse_series: 2,
            self.fill_store: 2,
            world.receiver.cut: 3,
            world.receiver.crash: 3,
        }
        for _ in range(event_count):
            world.cluster.fault = self.fault
            try:
                with suppress(errors.OutcomeUnknown, errors.ConfigurationError):
                    self.random.choices(list(events), list(events.values()))[0]()
                    if world.forwarding is None and self.random.random() < 0.2:
                        self.start()
                    world.run(self.random.choice((0.01, 0.1, 2, 12, 40)))
            except Killed:
                world.kill()
            world.cluster.fault = lambda: None
            self.check()

    def check(self):
        world = self.world
        flush_s = 0 if world.receiver.syncs_first else FLUSH_S
        lines = (line.split(" ") for at_s, line in world.receiver.taken if at_s + flush_s <= world.now_s)
        on_disk = {(name, int(time)) for name, _, time in lines}
        unsent = [
            (key, time, index)
            for (key, time), index in self.indexes.items()
            if (f"{key[1]},sensor={key[0]}", time) not in on_disk
        ]
        if stored := world.stored():
            position = stored.position
            for key, time, index in unsent:
                if index <= position.after_index:
                    assert any(span.first <= time <= span.last for span in position.backlog.spans(key))
        if world.forwarding:
            held = world.forwarding.undelivered()
            for key, time, index in unsent:
                assert (
                    index > held.index or min(held.series_ns.get(key[:2], time + 1), held.common_ns) <= time
                )

    def end(self):
        world = self.world
        world.receiver.is_down = world.cluster.is_full = False
        world.receiver.lines_per_s, world.receiver.refuses = 10**6, lambda line: False
        # A single run may be under way, and would end before the newest readings.
        world.run(200)
        if world.forwarding is None or self.random.random() < 0.3:
            world.start()
        for _ in range(40):
            world.run(100)
            if world.has_arrived() and not world.forwarding.status.waiting_count:
                break


@pytest.mark.parametrize(
    "seed", [*range(12), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(12, 200))]
)
def test_the_receiver_ends_with_exactly_the_acknowledged_readings(seed, monkeypatch):
    monkeypatch.setattr(pacing, "LINES_PER_REQUEST", 40)
    monkeypatch.setattr(pacing, "LINES_PER_REQUEST_MIN", 5)
    monkeypatch.setattr(pacing, "random", Random(seed))
    monkeypatch.setattr(backlog_reader, "SMALL_SPAN_MAX", 100)
    monkeypatch.setattr(backlog_reader, "WASTE_MAX", 50)
    monkeypatch.setattr(backlog_reader, "GROUP_SENSORS_MIN", 3)
    story = Story(seed)
    story.import_file()
    story.tell(100)
    story.end()
    world = story.world
    assert world.receiver.series() == world.cluster.series
    status = world.forwarding.status
    assert (status.waiting_count, status.lost_count, status.refused_count) == (0, 0, 0)
