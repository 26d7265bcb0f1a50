"""Notifications lead to web.url."""

from __future__ import annotations

import json
from types import SimpleNamespace
from urllib.parse import parse_qs

from appliance.alarms.interfaces import Message
from appliance.alarms.notify.mail_text import mail_of
from appliance.alarms.notify.push import TELEGRAM_UNITS_MAX, push_request
from appliance.alarms.notify.requests import DISCORD_CHARACTERS_MAX, body_of
from appliance.alarms.notify.sender import WebhookSender
from appliance.state.alarms.rules import Target
from raftberry.internal.v1.command_pb2 import AlarmEvent

URL = "https://my-home.example.org/sensors/"
LINK = f"{URL}#/alarms"


def long_note(kind: str, path: str = "") -> Message:
    return Message(Target("phone", kind, f"https://push.example/{path}"), note="x" * 5000, link=LINK)


def test_an_alarm_leads_to_the_alarms_and_a_note_to_the_cluster() -> None:
    links = []
    mqtt = SimpleNamespace(send=lambda message, *_: links.append(message.link))
    for url, events in ((URL, (AlarmEvent(rule={"name": "cold"}),)), (URL, ()), ("", ())):
        WebhookSender(None, None, bool, mqtt, url).send(Message(Target("a", "mqtt", ""), events), bool, print)
    assert links == [LINK, f"{URL}#/cluster", ""]


def test_a_receiver_with_a_field_for_the_link_gets_it_there() -> None:
    assert body_of(long_note("ntfy")).headers["Click"] == LINK
    assert json.loads(body_of(long_note("json")).content)["url"] == LINK
    _, gotify = push_request(long_note("gotify", "message?token=abc"))
    assert json.loads(gotify.content)["extras"]["client::notification"] == {"click": {"url": LINK}}
    _, pushover = push_request(long_note("pushover", f"1/messages.json?token={'a' * 30}&user={'u' * 30}"))
    assert parse_qs(pushover.content.decode())["url"] == [LINK]


def test_the_others_get_it_whole_as_the_last_line_within_their_limits() -> None:
    telegram = json.loads(push_request(long_note("telegram", "bot1:abc/sendMessage?chat_id=1"))[1].content)[
        "text"
    ]
    discord = json.loads(body_of(long_note("discord")).content)["content"]
    slack = json.loads(body_of(long_note("slack")).content)["text"]
    sent = mail_of(long_note("email"), SimpleNamespace(sender="a@example.org", recipients=["b@example.org"]))
    mail = sent.get_payload(decode=True).decode()
    assert {text.splitlines()[-1] for text in (telegram, discord, slack, mail)} == {LINK}
    assert (len(telegram), len(discord)) == (TELEGRAM_UNITS_MAX, DISCORD_CHARACTERS_MAX)
