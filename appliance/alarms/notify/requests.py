"""Makes the request for a message in the form that each kind of receiver expects. Pure functions."""

from __future__ import annotations

import base64
import json
import math
import re
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from appliance.alarms.interfaces import Message
from appliance.alarms.notify.texts import text_of, title_of, with_link
from appliance.state.alarms.push_urls import ntfy_priority
from appliance.state.alarms.rules import Target
from appliance.state.alarms.texts import is_probe_error
from appliance.state.alarms.urls import TargetUrl, parse_url
from raftberry.internal.v1 import command_pb2

NTFY_BYTES_MAX: Final = 4_000
"""The longest text for ntfy. It turns a text of more than 4,096 bytes into a file."""

DISCORD_CHARACTERS_MAX: Final = 2_000
_MARKDOWN: Final = re.compile(r"([\\`*_~|>#\[\]()<:@-])")
_SUPPRESS_EMBEDS: Final = 4


class Body(Struct, frozen=True):
    """The body of a request. headers: those that this kind of receiver needs beside the usual ones."""

    content: bytes
    content_type: str = "application/json"
    headers: dict[str, str] = field(default_factory=dict)


def url_of(target: Target) -> TargetUrl:
    """Return the URL of a webhook. Without `wait=true`, Discord answers before it knows whether it keeps a message."""
    url = parse_url(target.url)
    if target.kind != "discord":
        return url
    path, _, query = url.path.partition("?")
    others = [pair for pair in query.split("&") if pair and pair.partition("=")[0] != "wait"]
    return replace(url, path=f"{path}?{'&'.join([*others, 'wait=true'])}")


def body_of(message: Message) -> Body:
    return _BODIES[message.target.kind](message)


def message_id(message: Message) -> str:
    """Return a notification's id: that of its newest alarm event, or else its `sequence`.

    A retry keeps its id. Receivers silently replace a message that has the same id, so the id is unique across clusters
    too. A message with an empty id replaces none.
    """
    return event_id(message.events[-1]) if message.events else message.sequence


def event_id(event: command_pb2.AlarmEvent) -> str:
    return f"{event.id}-{event.time_unix_nano // 1_000_000_000}"


def is_firing(message: Message) -> bool:
    return message.is_problem or any(event.ringing for event in message.events)


def should_alert(message: Message) -> bool:
    """Return whether a notification deserves high priority: something fires, or a failed probe ended an alarm."""
    return is_firing(message) or any(
        is_probe_error(event, message.wordings.get(event.id)) for event in message.events
    )


def header_text(text: str) -> str:
    """Return a text in the form that a header may carry: plain ASCII, or else RFC 2047."""
    if text.isascii() and text.isprintable() and "=?" not in text:
        return text
    return f"=?UTF-8?B?{base64.b64encode(text.encode()).decode()}?="


def _ntfy(message: Message) -> Body:
    alerts = should_alert(message)
    # A stored URL may have a priority that ntfy does not know. The header overrides it.
    alert_priority = ntfy_priority(message.target.url) or 4
    text = text_of(message, fits=lambda text: len(text.encode()) <= NTFY_BYTES_MAX)
    headers = {
        "Title": header_text(title_of(message)),
        "Priority": str(alert_priority if alerts else min(alert_priority, 3)),
        "Tags": "rotating_light" if alerts else _calm_tag(message),
    }
    if name := message_id(message):
        headers["X-Sequence-ID"] = name
    if message.link:
        headers["Click"] = message.link
    if message.delay_s:
        headers["X-Delay"] = f"{message.delay_s}s"
    return Body(text.encode(), "text/plain; charset=utf-8", headers)


def _calm_tag(message: Message) -> str:
    """Return ntfy's emoji for a message that does not alert. The check mark would be read as a recovery."""
    is_owners_doing = any(event.withdrawal or event.deleted for event in message.events)
    return "pencil2" if is_owners_doing else "white_check_mark"


def _slack(message: Message) -> Body:
    text = f"{title_of(message)}\n{text_of(message)}"
    for character, escaped in (("&", "&amp;"), ("<", "&lt;"), (">", "&gt;")):
        text = text.replace(character, escaped)
    return json_body({"text": with_link(text, message), "mrkdwn": False})


def _discord(message: Message) -> Body:
    def content(text: str) -> str:
        return with_link(_MARKDOWN.sub(r"\\\1", f"{title_of(message)}\n{text}"), message)

    text = text_of(message, fits=lambda text: len(content(text)) <= DISCORD_CHARACTERS_MAX)
    return json_body(
        {"content": content(text), "allowed_mentions": {"parse": []}, "flags": _SUPPRESS_EMBEDS},
    )


def plain_json(message: Message, has_firing: bool) -> Body:
    """Return the body of a notification for a generic JSON webhook. has_firing: whether an alarm is firing."""
    is_withdrawn = not has_firing and any(event.withdrawal for event in message.events)
    return json_body(
        {
            "id": message_id(message),
            "title": title_of(message),
            "ringing": has_firing,
            **({"withdrawn": True} if is_withdrawn else {}),
            "text": text_of(message),
            "alarms": [event_fields(event) for event in message.events],
            **({"cluster": message.cluster} if message.cluster else {}),
            **({"url": message.link} if message.link else {}),
        }
    )


def event_fields(event: command_pb2.AlarmEvent) -> dict[str, object]:
    """Return an alarm event as the JSON object that webhooks and MQTT targets get."""
    fields: dict[str, object] = {
        "id": event_id(event),
        "alarm": event.rule.name,
        "sensor": event.sensor,
        "metric": event.metric,
        "state": "ringing" if event.ringing else "over",
    }
    if event.withdrawal:
        fields["withdrawn"] = True
    if event.reminder:
        fields["reminder"] = True
    if event.escalation:
        fields["escalation"] = True
    kind = event.WhichOneof("newest")
    if kind == "integer_value":
        fields["value"] = event.integer_value
    elif kind == "text_value":
        fields["value"] = event.text_value
    elif kind == "value" and math.isfinite(event.value):
        fields["value"] = event.value
    timestamp = datetime.fromtimestamp(event.time_unix_nano // 1_000_000_000, tz=UTC)
    return fields | {"unit": event.unit, "time": timestamp.strftime("%Y-%m-%dT%H:%M:%SZ")}


def json_body(content: object) -> Body:
    return Body(json.dumps(content, ensure_ascii=False).encode())


_BODIES: Final[dict[str, Callable[[Message], Body]]] = {
    "ntfy": _ntfy,
    "slack": _slack,
    "discord": _discord,
    "json": lambda message: plain_json(message, is_firing(message)),
}
