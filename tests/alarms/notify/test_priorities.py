"""The priorities that a target's URL asks for."""

from __future__ import annotations

from urllib.parse import parse_qsl

import pytest
from msgspec.structs import replace

from appliance.alarms.notify.push import push_request
from appliance.alarms.notify.requests import body_of
from appliance.errors import InvalidArgument
from appliance.state.alarms.urls import check_url
from tests.alarms.notify.delivering import alarm_message

NTFY = "https://ntfy.sh/topic"
PUSHOVER = f"https://api.pushover.net/1/messages.json?token={'k' * 30}&user={'u' * 30}"


@pytest.mark.parametrize(
    ("query", "firing", "over"),
    [
        ("", "4", "3"),
        ("?priority=5", "5", "3"),
        ("?auth=x&priority=Urgent", "5", "3"),
        ("?priority=1", "1", "1"),
    ],
)
def test_ntfy_gets_the_priority_of_its_url_only_for_bad_news(query: str, firing: str, over: str) -> None:
    messages = [alarm_message("ntfy", NTFY + query, firing=firing) for firing in (True, False)]
    assert [body_of(message).headers["Priority"] for message in messages] == [firing, over]


def test_a_stored_url_with_an_unknown_priority_still_notifies() -> None:
    message = alarm_message("ntfy", NTFY)
    stored = replace(message, target=replace(message.target, url=f"{NTFY}?priority=9"))
    assert body_of(stored).headers["Priority"] == "4"


@pytest.mark.parametrize(
    ("query", "firing", "expected"),
    [
        ("&priority=2", True, ("2", "60", "10800")),
        ("&priority=2&retry=30&expire=600", True, ("2", "30", "600")),
        ("&priority=2&retry=30&expire=10800", False, ("0", None, None)),
    ],
)
def test_pushover_repeats_only_bad_news(query: str, firing: bool, expected: tuple[str | None, ...]) -> None:
    _, body = push_request(alarm_message("pushover", PUSHOVER + query, firing=firing))
    fields = dict(parse_qsl(body.content.decode()))
    assert tuple(map(fields.get, ("priority", "retry", "expire"))) == expected


@pytest.mark.parametrize(
    ("kind", "url"),
    [
        ("ntfy", f"{NTFY}?priority=6"),
        ("pushover", f"{PUSHOVER}&priority=3"),
        ("pushover", f"{PUSHOVER}&retry=60"),
        ("pushover", f"{PUSHOVER}&priority=2&retry=29"),
        ("pushover", f"{PUSHOVER}&priority=2&expire=10801"),
    ],
)
def test_a_priority_that_the_service_would_refuse_is_refused(kind: str, url: str) -> None:
    with pytest.raises(InvalidArgument):
        check_url(url, kind)
