"""Alarms on text, and what text means to the other alarms."""

from __future__ import annotations

from dataclasses import replace

import pytest

from appliance import limits
from appliance.model import Verdict
from appliance.state.alarms.operations import mute_alarm, set_alarm
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.alarms.texts import sentence
from appliance.state.operations import delete_series
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import MINUTE, SECOND, YEAR_2036, Home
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


def test_a_text_amid_others_rings_and_ends() -> None:
    door = Door(OPEN)
    door.says("shut", "open", "Open")
    door.wait(MINUTE)
    assert door.history() == ['is "open"', 'is "Open", no longer "open"']


def test_any_other_text_rings_once_and_the_message_names_it() -> None:
    door = Door(NOT_SHUT)
    door.says("shut", "ajar", "open", "shut")
    door.wait(MINUTE)
    assert door.history() == ['is "ajar", not "shut"', 'is back at "shut"']


def test_the_delay_goes_on_through_different_bad_texts_and_a_restart() -> None:
    door = Door(replace(NOT_SHUT, for_ns=MINUTE))
    door.says("ajar")
    door.wait(MINUTE - SECOND)
    door.says(LONG)
    door.reopen()
    (event,) = door.wait(SECOND)
    assert event.text_value == LONG
    assert sentence(event) == f'door state is "{LONG[:100]}…", not "shut" for 1 min'


def test_a_new_rule_judges_the_stored_text_and_reminds_after_a_mute() -> None:
    door = Door()
    door.says("ajar")
    door.commit(set_alarm(NOT_SHUT))
    door.wait(0)
    door.commit(mute_alarm(NOT_SHUT.name, for_ns=MINUTE))
    door.wait(MINUTE)
    assert door.history() == ['is "ajar", not "shut"', 'is "ajar", still not "shut"']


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


def test_a_rule_on_text_watches_no_series_that_has_only_numbers() -> None:
    door = Door(NOT_SHUT)
    door.says(1.0, 2.0)
    door.commit(set_alarm(NOT_SHUT))
    assert not door.state.alarms.instances
    door.says(3.0, "shut", 0.0)
    assert door.history() == ['is 0, not "shut"']


def test_late_and_future_texts_change_nothing() -> None:
    door = Door(OPEN)
    door.says("shut", time=NOW + 5)
    door.says("open", time=NOW)
    door.says("open", time=YEAR_2036)
    assert door.history() == []
    assert door.state.alarms.ahead == {"open": ("door", "state")}


def test_a_present_text_behind_one_of_the_future_is_judged_but_not_named() -> None:
    door = Door(replace(NOT_SHUT, for_ns=MINUTE))
    door.says("ajar")
    door.says("shut", time=YEAR_2036)
    door.wait(MINUTE)
    assert door.history() == ['is not "shut" for 1 min']


def test_rules_on_numbers_ignore_text() -> None:
    rules = [Rule(one.name, "*", "*", one) for one in (Condition.ABOVE, Condition.BELOW)]
    door = Door(*rules)
    door.says("12", "-12", "open", "shut")
    door.commit(*map(set_alarm, rules))
    assert not door.state.alarms.instances


def test_text_is_no_sign_of_life() -> None:
    door = Door(Rule("silent", "*", "*", Condition.SILENT, for_ns=MINUTE))
    door.says("unavailable")
    assert not door.state.alarms.instances
    door.says(1.0)
    door.wait(MINUTE - SECOND)
    door.says("unavailable", "shut")
    assert list(map(sentence, door.wait(SECOND))) == ["door has sent no valid reading for 1 min"]


def test_deleting_the_text_ends_its_alarm() -> None:
    door = Door(OPEN)
    door.says("open")
    door.commit(delete_series("door", "state"))
    assert door.history() == ['is "open"', "was deleted: the alarm is over"]


def test_a_text_cannot_add_a_line_or_a_quote_to_its_message() -> None:
    door = Door(NOT_SHUT)
    door.says('a"\nboiler is \\ \x1b[2J\u202e ü')
    assert door.history() == [r'is "a\"\nboiler is \\ \x1b[2J\u202e ü", not "shut"']


@pytest.mark.parametrize("excess", [-1, 0, 1])
def test_the_text_of_a_rule_is_no_longer_than_that_of_a_reading(excess: int) -> None:
    (result,) = Door().apply(set_alarm(replace(OPEN, text="x" * (limits.TEXT_BYTES_MAX + excess)))).results
    assert (result.verdict is Verdict.REFUSED) == (excess > 0)


def test_a_batch_rings_an_alarm_once_beside_a_rule_with_a_longer_name() -> None:
    door = Door(
        Rule("wet", "door", "state", Condition.ABOVE), Rule("other", "cellar", "state", Condition.ABOVE)
    )
    door.says(1.0, 2.0)
    assert door.history() == ["is 1, above 0"]
