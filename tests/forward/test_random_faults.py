"""Whatever the cuts, restarts, late readings, imports and deletes, the receiver ends with the cluster's values."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import pytest

from appliance import errors
from appliance.forward import marks, pacing, reader
from appliance.state.operations import delete_series
from tests.forward.model import BEGIN_NS, FLUSH_S, SECOND, Killed, World
from tests.state.fakes import seeds

pytestmark = pytest.mark.slow

KEYS = [(f"hall{sensor}", metric, False) for sensor in (1, 12, 2) for metric in ("bar", "volt")]
DAY = 86_400 * SECOND


class Story:
    """Random events. The invariant is checked after each."""

    def __init__(self, seed):
        self.random = Random(seed)
        self.world = World(syncs_first=seed % 3 == 0)
        self.value = 0
        self.stored = {key: {} for key in KEYS}

    def write(self, times, key=None):
        self.value += 1
        key = key or self.random.choice(KEYS)
        self.stored[key] |= dict.fromkeys(times, float(self.value))
        self.world.write({key: dict.fromkeys(times, float(self.value))})

    def new_reading(self):
        self.write([self.world.time_ns() + self.random.randrange(1_000)])

    def late_reading(self):
        time = self.world.time_ns() - self.random.randrange(self.random.choice((100 * SECOND, 30 * DAY)))
        self.write([time, self.world.time_ns()])

    def future_reading(self):
        self.write([self.world.time_ns() + 1_000 * DAY])

    def overwrite(self):
        key = self.random.choice(KEYS)
        if times := list(self.stored[key]):
            self.write([self.random.choice((times[-1], self.random.choice(times)))], key)

    def import_file(self):
        first = BEGIN_NS - self.random.randrange(60) * DAY
        step = self.random.choice((SECOND, 600 * SECOND))
        self.write(range(first, first + self.random.randrange(1, 130) * step, step))

    def delete(self):
        key = self.random.choice(KEYS)
        self.stored[key] = {}
        self.world.node.commit(delete_series(*key[:2]))

    def restart_node(self):
        self.random.choice((self.world.node.reopen, self.world.node.restart))()

    def start(self):
        start_ns = self.world.time_ns() - DAY if self.random.random() < 0.1 else None
        self.world.start(is_once=self.random.random() < 0.2, start_ns=start_ns)

    def change_link(self):
        receiver = self.world.receiver
        receiver.is_down = self.random.random() < 0.4
        receiver.lines_per_s = self.random.choice((5, 50, 10**6))

    def refuse_series(self):
        metric = self.random.choice(("bar", "none", "none"))
        self.world.receiver.refuses = lambda line: line.startswith(metric)

    def fault(self):
        chance = self.random.random()
        if chance < 0.004:
            raise Killed
        if chance < 0.015:
            raise errors.OutcomeUnknown("no answer")

    def tell(self, event_count):
        world = self.world
        events = {
            self.new_reading: 30,
            self.late_reading: 8,
            self.future_reading: 1,
            self.overwrite: 10,
            self.import_file: 5,
            self.delete: 2,
            self.restart_node: 2,
            self.start: 3,
            world.kill: 2,
            self.change_link: 6,
            self.refuse_series: 2,
            world.receiver.cut: 3,
            world.receiver.crash: 3,
        }
        for _ in range(event_count):
            world.calls.fault = self.fault
            try:
                with suppress(errors.OutcomeUnknown, errors.ConfigurationError):
                    self.random.choices(list(events), list(events.values()))[0]()
                    if world.forwarding is None and self.random.random() < 0.4:
                        self.start()
                    world.run(self.random.choice((0.01, 0.1, 2, 12, 40)))
            except Killed:
                world.kill()
            world.calls.fault = lambda: None
            self.check()

    def check(self):
        """Check that each reading is on the receiver's disk, or marked."""
        world = self.world
        if (position := world.position()) is None:
            return
        flush_s = 0 if world.receiver.syncs_first else FLUSH_S
        lines = (line.split(" ") for at_s, line in world.receiver.taken if at_s + flush_s <= world.now_s)
        on_disk = {(name, int(time)): field for name, field, time in lines}
        marked = [*position.closed.T.tolist(), *position.open.all().T.tolist()]
        for (sensor, metric, _), values in self.stored.items():
            for time, value in values.items():
                if on_disk.get((f"{metric},sensor={sensor}", time)) != f"value={value}":
                    own = world.node.state.find_series(sensor, metric).series_ref
                    assert any(ref == own and first <= time <= last for ref, first, last, _ in marked)

    def end(self):
        world = self.world
        world.receiver.is_down = False
        world.receiver.lines_per_s, world.receiver.refuses = 10**6, lambda line: False
        # A single run may be under way, and would end before the newest readings.
        with suppress(errors.ConfigurationError):
            world.run(200)
        if world.forwarding is None or self.random.random() < 0.3:
            world.start()
        for _ in range(40):
            world.run(100)
            if not world.forwarding.status.waiting_count:
                break


@pytest.mark.parametrize("seed", seeds(12, 200))
def test_the_receiver_ends_with_the_values_of_the_cluster(seed, monkeypatch):
    monkeypatch.setattr(pacing, "LINES_PER_REQUEST", 40)
    monkeypatch.setattr(pacing, "LINES_PER_REQUEST_MIN", 5)
    monkeypatch.setattr(pacing, "random", Random(seed))
    monkeypatch.setattr("appliance.forward.position.ENTRIES_PER_PAGE", 2)
    monkeypatch.setattr("appliance.forward.position.FORWARD_CONFIRMED_SERIES_MAX", 3)
    for module in (marks, reader):
        monkeypatch.setattr(module, "SMALL_READINGS_MAX", 100)
    monkeypatch.setattr(reader, "WASTE_MAX", 50)
    monkeypatch.setattr(reader, "GROUP_SENSORS_MIN", 3)
    story = Story(seed)
    story.import_file()
    story.tell(100)
    story.end()
    arrived, status = story.world.receiver.series(), story.world.forwarding.status
    for key, values in story.stored.items():
        assert values.items() <= arrived.get(key, {}).items()
    assert (status.waiting_count, status.refused_count) == (0, 0)
