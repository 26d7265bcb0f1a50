"""A message that is read by its form has the values that the parser finds."""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from appliance.ingest.readings import Series
from appliance.mqtt.messages.forms import PayloadForms
from appliance.mqtt.messages.item_labels import KnownLabels
from appliance.mqtt.messages.parsed import ParsedMessage
from appliance.mqtt.messages.reader import MessageReader
from appliance.mqtt.messages.topics import Filters

NOW_NS = 1_800_000_000_000_000_000
FILTERS = Filters(["#"])

TOPICS = ["room/a", "room/7", "rtl_433/x/events", "domoticz/out", "room/id", "room/set", "a", "zigbee2mqtt/a"]
KEYS = ["t", "h", "t", "time", "ts", "id", "idx", "model", "channel", "nvalue", "version", "a 5 b", "value"]
KEYS += ["sensor", "pin_code"]
WORDS = ['"ON"', "true", "null", '"heat"', '"5"', '" 5 "', '"007"', "nan", "1e3", '"#"', '"#"', '"at 5 pm"']
NUMBERS = ["0", "-0", "7", "7", "21.5", "-3.25", "1799999999", "1799999999000", "999999999999999"]
NUMBERS += ["1234567890123456", "007", "1.", "1e5"]
TIMES = [
    *3 * ["2027-01-15T07:59:00Z", "2027-01-15T07:58:00+00:00", "2027-01-15T08:00:00"],
    "2027-01-15 07:59:30",
]
TIMES += ["2027-01-15T09:00:00Z", "1970-01-01T00:00:05Z", "2027-13-15T07:59:00Z", "", "1799999999"]
OTHER_FORMS = ["@", " @ ", "[@,@]", '[@, "a"]', "@ @", "1799999999:@", "m a=1,b=2 @", "m a=@", "ON", "@ W"]
OTHER_FORMS += [
    *['{"t":@,"ts":@}'] * 3,
    '[{"t":@,"h":@},{"t":@,"h":@}]',
    '[{"ch":@,"v":@,"q":false}]',
    '{"v":@,"q":false}',
    '{"time": @, "t":"ON"}',
    '{"t":@,"h":{"ts":@}}',
    '{"ts":@,"t":@,"time":"1799999999"}',
    *['{"Time":"#","a":{"t":@,"h":[@,@]},"unit":"C"}'] * 6,
    '{"Time":"#","t":@,"ts":@}',
    '{"t":@,"h":{"time":"#"}}',
    '[{"time":"#","t":@}]',
    '"time":"#"',
]


def random_form(rng: random.Random, depth: int = 0) -> str:
    """Return a payload with @ in place of its numbers, and # in place of the texts of times."""
    if depth == 0 and rng.random() < 0.3:
        return rng.choice(OTHER_FORMS)
    if depth and rng.random() < 0.8:
        return "@" if rng.random() < 0.8 else rng.choice(WORDS)
    if depth and rng.random() < 0.5:
        return f"[{random_form(rng, depth + 1)}, {random_form(rng, depth + 1)}]"
    members = [f'"{rng.choice(KEYS)}":{random_form(rng, depth + 1)}' for _ in range(rng.randint(1, 3))]
    return "{" + ",".join(members) + "}"


@pytest.mark.slow
def test_random_forms_give_what_the_parser_gives_while_series_come_and_go() -> None:
    rng = random.Random(1)
    missing: set[int] = set()

    def exists(series: Series, is_text: bool) -> bool:
        if is_text or series[1] in ("time", "Time", "ts"):
            return 0 in missing
        return len(series[0] + series[1]) % 4 not in missing

    def is_discovered(_: Series) -> bool:
        return 1 in missing

    forms = PayloadForms(FILTERS, exists)
    read_count = timed_count = left_out_count = 0
    for _ in range(3_000):
        topic, pieces = rng.choice(TOPICS), random_form(rng).split("@")
        numbers = rng.choices(NUMBERS, k=len(pieces) - 1)
        # A form with a number that is no reading is used only while that number stays.
        kept_share = rng.choice((0, 0.8))
        for _ in range(6):
            missing = {rng.randrange(4)} if rng.random() < 0.2 else set()
            numbers = [each if rng.random() < kept_share else rng.choice(NUMBERS) for each in numbers]
            text = pieces[0] + "".join(map(str.__add__, numbers, pieces[1:]))
            payload = text.replace("#", rng.choice(TIMES)).encode()
            if found := forms.read(topic, payload, NOW_NS, is_discovered):
                reader = MessageReader(
                    topic, payload, NOW_NS, FILTERS, exists, is_discovered, labels=KnownLabels()
                )
                list(reader.read())
                assert without_examples(found) == without_examples(reader.found), payload
                read_count += 1
                timed_count += found.values[0].time_ns is not None
                left_out_count += bool(found.counts)
    assert read_count > 1_000
    assert timed_count > 50
    assert left_out_count > 50


def without_examples(found: ParsedMessage) -> str:
    return repr(replace(found, omissions=[(each.reason, each.path) for each in found.omissions]))


def never(*_: object) -> bool:
    return False


@pytest.mark.parametrize(
    "form",
    [
        b"%d",
        b'{"state":"ON","power":%d.5,"update":{"phases":[1, 2]}}',
        b'{"Time":"2027-01-15T07:59:0%dZ","ENERGY":{"Power":7},"TempUnit":"C"}',
        b'{"Time":"2027-01-15T07:59:0%d","ENERGY":{"Power":7},"TempUnit":"C"}',
    ],
)
def test_the_second_message_of_a_form_needs_no_parser(form: bytes) -> None:
    forms = PayloadForms(FILTERS, lambda _, is_text: not is_text)
    assert forms.read("room/plug", form % 1, NOW_NS, never) is None
    assert forms.read("room/plug", form % 2, NOW_NS, never)


def test_a_form_with_a_time_needs_the_parser_only_if_the_time_is_not_plausible() -> None:
    forms = PayloadForms(FILTERS, lambda series, _: series[1] == "power")
    first, second, third = (
        forms.read("room/plug", b'{"power":7,"ts":%d}' % time_s, NOW_NS, never)
        for time_s in (1_799_999_998, 1_799_999_999, 1_900_000_000)
    )
    assert (first, second.values, third) == (
        None,
        [(("room/plug", "power"), 7.0, NOW_NS - 1_000_000_000)],
        None,
    )


@pytest.mark.parametrize(
    "payload",
    [
        b'{"t":1,"time":"1800000600"}',
        b'[{"t":1,"date":"2027-01-15T08:10:00Z"}]',
        b'[{"value":{"Value":1,"SourceTimestamp":"2027-01-15T08:10:00Z"}}]',
    ],
)
def test_a_message_whose_time_is_ahead_has_no_form_because_the_clock_will_reach_it(payload: bytes) -> None:
    forms = PayloadForms(FILTERS, never)
    assert [forms.read("room/plug", payload, NOW_NS, never) for _ in range(2)] == [None, None]


def test_a_number_that_is_no_reading_belongs_to_the_form() -> None:
    forms = PayloadForms(FILTERS, never)
    versions = (7, 7, 7, 8, 8, 9, 10)
    found = [
        forms.read("room/plug", b'{"power":%d,"update":{"version":%d}}' % (power, version), NOW_NS, never)
        for power, version in enumerate(versions)
    ]
    assert [each and each.values[0].content for each in found] == [None, 1, 2, None, 4, None, None]
