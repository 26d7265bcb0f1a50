"""The text of messages about alarms."""

from __future__ import annotations

import pytest

from appliance.alarms.interfaces import Message
from appliance.alarms.notify.requests import is_firing, should_alert
from appliance.alarms.notify.texts import text_of
from appliance.state.alarms.rules import Target
from appliance.state.alarms.texts import Wording, number_text, sentence
from appliance.util.units import duration_text
from raftberry.internal.v1 import command_pb2

MINUTE_NS = 60 * 10**9
PHONE = Target("phone", "json", "http://phone.example/")
Event = command_pb2.AlarmEvent
Rule = command_pb2.AlarmRule
TAP = {
    "rule": Rule(condition=Rule.COUNTS_ABOVE, limit=200, until=100, within_nano=MINUTE_NS),
    "sensor": "tap",
    "ringing": True,
}
DOOR = {"rule": Rule(condition=Rule.IS, text="open", for_nano=MINUTE_NS), "sensor": "door"}


def freezer(**changes: object) -> command_pb2.AlarmEvent:
    rule = Rule(
        name="freezer", sensor="freezer", condition=Rule.ABOVE, limit=-10, until=-12, for_nano=10 * MINUTE_NS
    )
    fields = {
        "sensor": "freezer",
        "metric": "temperature",
        "ringing": True,
        "value": -7.2,
        "unit": "°C",
        **changes,
    }
    return Event(rule=rule, **fields)  # type: ignore[arg-type]


def silence(**changes: object) -> command_pb2.AlarmEvent:
    rule = Rule(name="greenhouse", sensor="greenhouse", condition=Rule.SILENT, for_nano=15 * MINUTE_NS)
    fields = {"sensor": "greenhouse", "ringing": True, **changes}
    return Event(rule=rule, **fields)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("event", "expected"),
    [
        (freezer(), "freezer temperature is -7.2 °C, above -10 °C for 10 min"),
        (freezer(reminder=True), "freezer temperature is still -7.2 °C, above -10 °C"),
        (freezer(ringing=False, value=-12.5), "freezer temperature is back at -12.5 °C"),
        (freezer(ringing=False, deleted=True), "freezer temperature was deleted: the alarm is over"),
        (
            freezer(value=-11.0),
            "freezer temperature is -11 °C: it was above -10 °C, and is not back at -12 °C",
        ),
        (freezer(value=float("nan")), "freezer temperature was above -10 °C, and has no value now"),
        (freezer(ringing=False, value=float("nan")), "freezer temperature is no longer above -10 °C"),
        (silence(silent_nano=16 * MINUTE_NS), "greenhouse has sent no valid reading for 15 min"),
        (silence(silent_nano=90 * MINUTE_NS), "greenhouse has sent no valid reading for 1 h 30 min"),
        (silence(), "greenhouse has sent no valid reading for 15 min"),
        (silence(reminder=True), "greenhouse still sends no valid reading"),
        (silence(ringing=False), "greenhouse sends again"),
        (silence(silent_nano=30 * MINUTE_NS), "greenhouse has sent no valid reading for 30 min"),
        (Event(**TAP, value=201, reminder=True), "tap counted 201 within 1 min, still above 200"),
        (Event(**TAP, value=200), "tap counted 200 within 1 min: it was above 200, and is not back at 100"),
        (Event(**DOOR, ringing=True), 'door is "open" for 1 min'),
        (Event(**DOOR, ringing=True, reminder=True), 'door is still "open"'),
        (Event(**DOOR, value=float("nan")), 'door is no longer "open"'),
    ],
)
def test_each_event_is_a_sentence(event: command_pb2.AlarmEvent, expected: str) -> None:
    assert sentence(event) == expected


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (21.299999237060547, "21.3"),
        (-10.0, "-10"),
        (0.0, "0"),
        (1234567.0, "1234567"),
        (12345.678, "12345.678"),
        (0.1 + 0.2, "0.30000000000000004"),
        (1e-9, "1e-09"),
        (1e300, "1e+300"),
    ],
)
def test_numbers_have_no_superfluous_digits(value: float, expected: str) -> None:
    assert number_text(value) == expected


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [(0, "0 s"), (59, "59 s"), (600, "10 min"), (5_400, "1 h 30 min"), (86_401, "1 d"), (90_061, "1 d 1 h")],
)
def test_durations_have_two_units(seconds: int, expected: str) -> None:
    assert duration_text(seconds * 10**9) == expected


def test_a_name_cannot_turn_the_direction_of_its_value() -> None:
    text = text_of(Message(PHONE, events=(freezer(sensor="a\u202eb"),), ages_ns=(0,)))
    assert "a\\u202eb" in text


def test_a_delayed_event_names_its_delay() -> None:
    message = Message(PHONE, (freezer(), freezer(ringing=False)), (50 * MINUTE_NS, 30 * 10**9))
    first, second = text_of(message).split("\n")
    assert first.endswith("(50 min ago)")
    assert not second.endswith("ago)")


@pytest.mark.parametrize(
    ("count", "lines", "last"), [(20, 20, "s19"), (21, 21, "and 1 more"), (32, 21, "and 12 more")]
)
def test_a_message_shows_twenty_lines(count: int, lines: int, last: str) -> None:
    events = tuple(silence(sensor=f"s{number}") for number in range(count))
    text = text_of(Message(PHONE, events, (0,) * count)).split("\n")
    assert len(text) == lines
    assert text[-1].startswith(last)


def test_a_receiver_with_little_space_has_fewer_lines() -> None:
    events = tuple(silence(sensor="s" * 100 + str(number)) for number in range(20))
    text = text_of(Message(PHONE, events, (0,) * 20), fits=lambda text: len(text) <= 500)
    assert len(text) <= 500
    assert text.endswith("and 17 more")


@pytest.mark.parametrize(
    ("value", "wording", "expected"),
    [
        (7.222222222222222, Wording("s"), "7.222"),
        (7.222222222222222, Wording("s", "°C"), "7.2 °C"),
        (55.55, Wording("s", "%", device_class="humidity"), "56 %"),
        (0.012345, Wording("s", "kWh"), "0.012 kWh"),
        (123456.789, Wording("s"), "123457"),
        (1.005123, Wording("s", "V"), "1.01 V"),
        (55.56, Wording("s", "%"), "55.6 %"),
        (7.26, Wording("s", "K", device_class="temperature"), "7.3 K"),
        (-9.9961, Wording("s", "°C"), "-9.996 °C"),
    ],
)
def test_a_value_is_rounded_as_on_the_page_but_never_onto_its_limit(value, wording, expected) -> None:
    assert sentence(freezer(value=value), wording).startswith(f"s is {expected}, above -10")


@pytest.mark.parametrize(
    ("value", "unit"), [(-127, "°C"), (-126.5, "°C"), (85, "°C"), (-196.6, "°F"), (185, "°F"), (-127, "")]
)
@pytest.mark.parametrize("firing", [True, False])
def test_the_error_value_of_a_probe_is_named_and_is_no_all_clear(
    value: float, unit: str, firing: bool
) -> None:
    event = freezer(value=value, unit=unit, ringing=firing)
    text = sentence(event)
    assert "what a probe sends when it fails" in text
    assert "range correction" in text
    assert "is back" not in text
    assert ("may still be" in text) is not (firing and value > event.rule.limit)
    assert should_alert(Message(PHONE, (event,)))
    assert is_firing(Message(PHONE, (event,))) is firing


@pytest.mark.parametrize(
    ("value", "reminder", "expected"),
    [
        (85, False, "is 85 °C, above -10 °C for 10 min"),
        (85, True, "is still 85 °C, above -10 °C"),
        (-127, True, "reads -127 °C, but may still be above -10 °C"),
    ],
)
def test_a_firing_alarm_compares_a_probes_error_value_truly(value, reminder, expected):
    assert f"temperature {expected}. That value is" in sentence(freezer(value=value, reminder=reminder))


@pytest.mark.parametrize(
    ("value", "unit", "limit"),
    [(85, "°C", 80), (85, "°F", 40), (85, "", 40), (-127, "dBm", -10), (-125, "°C", -120)],
)
def test_a_value_that_may_be_right_is_not_blamed_on_the_probe(value: float, unit: str, limit: float) -> None:
    event = freezer(value=value, unit=unit, ringing=False)
    event.rule.limit = limit
    assert "probe" not in sentence(event)
    assert not should_alert(Message(PHONE, (event,)))


def test_a_state_without_a_word_is_said_as_its_number() -> None:
    assert Wording("Mode", words=("off", "")).of_value(1.0) == "1"
