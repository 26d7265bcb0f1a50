"""Alarms on text, and what text means to the other alarms."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.state.alarms.rules import Condition, Rule
from appliance.state.alarms.texts import sentence
from appliance.util.batched import batched
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import MINUTE, SECOND, Home
from tests.state.alarms.sending import send
from tests.state.fakes import NOW

OPEN = Rule("open", "door", "*", Condition.IS, text="open")
NOT_SHUT = Rule("not-shut", "door", "*", Condition.IS_NOT, text="shut")
LONG = "jammed, " * 100


class Door(Home):
    def says(self, *values: float | str, time: int | None = None) -> None:
        self.time += len(values)
        first = NOW + self.time - len(values) if time is None else time
        readings = [Reading("door", "state", first + number, value) for number, value in enumerate(values)]
        self.commit(write_batch(self.state, readings))

    def history(self) -> list[str]:
        self.wait(0)
        return [
            sentence(event).removeprefix("door state ") for event in self.state.alarms.events.by_id.values()
        ]


def test_the_delay_goes_on_through_different_bad_texts_and_a_restart() -> None:
    door = Door(replace(NOT_SHUT, for_ns=MINUTE))
    door.says("ajar")
    door.wait(MINUTE - SECOND)
    door.says(LONG)
    door.reopen()
    (event,) = door.wait(SECOND)
    assert event.text_value == LONG
    assert sentence(event) == f'door state is "{LONG[:100]}…", not "shut" for 1 min'


@pytest.mark.parametrize("numbers", [(21.5,), (20.0,) * 50 + (21.5,)])
def test_a_newer_number_with_the_same_names_is_another_value(numbers: tuple[float, ...]) -> None:
    door = Door(replace(OPEN, text="unavailable"))
    door.says("unavailable")
    door.says(*numbers, time=NOW + 1 - len(numbers))
    assert door.wait(MINUTE) == []
    door.says(*numbers)
    door.says("unavailable", time=NOW)
    door.wait(MINUTE)
    assert door.history() == ['is "unavailable"', 'is 21.5, no longer "unavailable"']


def test_a_batch_fires_an_alarm_once_beside_a_rule_with_a_longer_name() -> None:
    door = Door(
        Rule("wet", "door", "state", Condition.ABOVE), Rule("other", "cellar", "state", Condition.ABOVE)
    )
    door.says(1.0, 2.0)
    assert door.history() == ["is 1, above 0"]


FAULT = Rule("fault", "pump", "fault", Condition.IS, text="true", number=1.0)


@pytest.mark.parametrize("size", [1, 100])
@pytest.mark.parametrize(
    ("condition", "values", "fires"),
    [
        (Condition.IS, [0.0, 1.0, 0.0], True),
        (Condition.IS, [1], True),
        (Condition.IS, ["unavailable", 1.0], True),
        (Condition.IS, [0.0, "true"], True),
        (Condition.IS, [0.0, "false", 0.0], False),
        (Condition.IS_NOT, [1.0, "true", 1.0], False),
        (Condition.IS_NOT, [1.0, 0.0], True),
    ],
)
def test_a_state_that_was_expected_may_come_as_text_or_as_a_number(
    condition: Condition, values: list, fires: bool, size: int
) -> None:
    home = Home(replace(FAULT, condition=condition))
    readings = [Reading("pump", "fault", NOW + number, value) for number, value in enumerate(values)]
    for some in batched(readings, size):
        send(home, some)
        home.reopen()
    assert (len(home.state.alarms.instances), len(home.state.alarms.events.by_id)) == (1, fires)
