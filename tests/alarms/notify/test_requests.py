"""The requests that each kind of receiver gets."""

from __future__ import annotations

import base64
import json

import pytest

from appliance.alarms.interfaces import Message
from appliance.alarms.notify.requests import body_of, header_text, url_of
from appliance.state.alarms.rules import Target
from tests.alarms.notify.messages import message


def test_plain_json_has_all_fields_for_programs() -> None:
    content = json.loads(body_of(message("json", "freezer")).content)
    assert content == {
        "id": "4711-1797624600",
        "title": "freezer",
        "ringing": True,
        "text": "freezer temperature is -7.2 °C, above -10 °C for 10 min",
        "alarms": [
            {
                "id": "4711-1797624600",
                "alarm": "freezer",
                "sensor": "freezer",
                "metric": "temperature",
                "state": "ringing",
                "value": -7.2,
                "unit": "°C",
                "time": "2026-12-18T20:10:00Z",
            }
        ],
    }


def test_programs_get_all_alarms_and_people_get_twenty_lines() -> None:
    content = json.loads(body_of(message("json", *(f"s{number}" for number in range(200)))).content)
    assert len(content["alarms"]) == 200
    assert content["text"].endswith("and 180 more")


def test_a_message_with_a_newer_event_has_a_new_id() -> None:
    """Receivers silently replace a message that has the same id."""
    first, again, grown = (
        json.loads(body_of(message("json", *sensors)).content)["id"] for sensors in (["a"], ["a"], ["a", "b"])
    )
    assert first == again != grown


def test_ntfy_takes_text_and_headers() -> None:
    body = body_of(message("ntfy", "freezer", alarm="Gefrierschränke"))
    assert body.content.decode() == "freezer temperature is -7.2 °C, above -10 °C for 10 min"
    title = body.headers["Title"]
    assert title.isascii()
    assert base64.b64decode(title.removeprefix("=?UTF-8?B?").removesuffix("?=")).decode() == "Gefrierschränke"
    assert (body.headers["Priority"], body.headers["Tags"]) == ("4", "rotating_light")
    assert body_of(message("ntfy", "freezer", firing=False)).headers["Priority"] == "3"


def changed(kind: str, *sensors: str) -> Message:
    """Return the ends of alarms, of which an edit has withdrawn the first."""
    ended = message(kind, *sensors, firing=False)
    ended.events[0].withdrawal = True
    return ended


@pytest.mark.parametrize("sensors", [["freezer"], ["freezer", "fridge"]])
def test_a_changed_alarm_does_not_look_like_a_recovery(sensors) -> None:
    assert body_of(message("ntfy", *sensors, firing=False)).headers["Tags"] == "white_check_mark"
    body = body_of(changed("ntfy", *sensors))
    assert (body.headers["Priority"], body.headers["Tags"]) == ("3", "pencil2")
    assert body.content.startswith(b"freezer temperature: the alarm was changed and is evaluated again")


def test_json_marks_the_withdrawn_alarms_and_keeps_its_fields() -> None:
    withdrawn = changed("json", "freezer", "fridge")
    content = json.loads(body_of(withdrawn).content)
    assert (content["ringing"], content["withdrawn"]) == (False, True)
    assert [(one["state"], one.get("withdrawn")) for one in content["alarms"]] == [
        ("over", True),
        ("over", None),
    ]
    withdrawn.events[1].ringing = True
    assert "withdrawn" not in json.loads(body_of(withdrawn).content)


def test_text_for_ntfy_is_short_enough_not_to_become_a_file() -> None:
    body = body_of(message("ntfy", *("ü" * 120 + str(number) for number in range(20))))
    assert 3_000 < len(body.content) <= 4_000


@pytest.mark.parametrize("text", ["a\r\nX-Evil: 1", "=?UTF-8?B?eA==?=", "ü", "\x7f"])
def test_a_title_cannot_end_its_header(text: str) -> None:
    encoded = header_text(text)
    assert encoded.isascii()
    assert encoded.isprintable()
    assert base64.b64decode(encoded.removeprefix("=?UTF-8?B?").removesuffix("?=")).decode() == text


def test_discord_has_at_most_2000_characters() -> None:
    content = json.loads(
        body_of(message("discord", *("_" * 100 + str(number) for number in range(20)))).content
    )
    assert 1_000 < len(content["content"]) <= 2_000


def test_a_warning_that_ntfy_delays_has_its_delay_and_its_sequence() -> None:
    dark = Target("dark", "ntfy", "https://ntfy.example/home")
    headers = body_of(Message(dark, note="silent", sequence="raftberry-1", delay_s=900)).headers
    assert (headers["X-Delay"], headers["X-Sequence-ID"]) == ("900s", "raftberry-1")
    assert not {"X-Delay", "X-Sequence-ID"} & body_of(Message(dark, note="a test")).headers.keys()


@pytest.mark.parametrize(
    ("query", "expected"), [("", "?wait=true"), ("?wait=false&thread_id=7", "?thread_id=7&wait=true")]
)
def test_discord_is_asked_to_report_a_failure(query: str, expected: str) -> None:
    url = f"https://discord.com/api/webhooks/1/x{query}"
    assert url_of(Target("chat", "discord", url)).path == f"/api/webhooks/1/x{expected}"
    assert url_of(Target("chat", "json", url)).path == f"/api/webhooks/1/x{query}"
