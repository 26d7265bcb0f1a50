"""Requests to stand-ins for Telegram, Gotify and Pushover on loopback, with real TLS."""

from __future__ import annotations

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any, NamedTuple
from urllib.parse import parse_qsl

import pytest
from msgspec.structs import replace

from appliance.alarms.interfaces import Delivery, DeliveryVerdict, Message
from appliance.alarms.notify.push import push_request
from tests.alarms.notify.delivering import HOST, Tls, alarm_message, deliver

KEY = "k" * 30
USER = "u" * 30
PATHS = {
    "telegram": f"/bot123%3A{KEY}/sendMessage?chat_id=-100&message_thread_id=7",
    "gotify": f"/gotify/message?token={KEY}",
    "pushover": f"/1/messages.json?token={KEY}&user={USER}&sound=siren",
}
NAME = "*Kühl* <b>_truhe_</b> & [a](b)"
LINE = f"{NAME} is -7 °C, above -10 °C"


class Posted(NamedTuple):
    path: str
    headers: dict[str, str]
    fields: dict[str, Any]


def fields_of(content: bytes) -> dict[str, Any]:
    return dict(json.loads(content) if content.startswith(b"{") else parse_qsl(content.decode()))


def post(tls: Tls, kind: str, status: int = 200, answer: object = None) -> tuple[Delivery, Posted]:
    posted: list[Posted] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            content = self.rfile.read(int(self.headers["Content-Length"]))
            posted.append(Posted(self.path, dict(self.headers), fields_of(content)))
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())

        def log_message(self, *_: object) -> None: ...

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = tls.server.wrap_socket(server.socket, server_side=True)
        server.timeout = 30
        thread = threading.Thread(target=server.handle_request)
        thread.start()
        url = f"https://{HOST}:{server.server_port}{PATHS[kind]}"
        delivery = deliver(alarm_message(kind, url, NAME), tls.client)
        thread.join()
    return delivery, posted[0]


def test_telegram_gets_text_without_a_parse_mode(tls: Tls) -> None:
    delivery, posted = post(tls, "telegram", answer={"ok": True})
    assert (delivery.verdict, posted.path) == (DeliveryVerdict.SENT, f"/bot123:{KEY}/sendMessage")
    assert posted.fields == {
        "chat_id": "-100",
        "message_thread_id": 7,
        "text": f"warm\n{LINE}",
        "link_preview_options": {"is_disabled": True},
    }


def test_gotify_gets_plain_text_and_its_token_in_a_header(tls: Tls) -> None:
    delivery, posted = post(tls, "gotify", answer={"id": 1})
    assert (delivery.verdict, posted.path, posted.headers["X-Gotify-Key"]) == (
        DeliveryVerdict.SENT,
        "/gotify/message",
        KEY,
    )
    extras = {"client::display": {"contentType": "text/plain"}}
    assert posted.fields == {"title": "warm", "message": LINE, "priority": 8, "extras": extras}


def test_pushover_gets_a_form_without_html(tls: Tls) -> None:
    delivery, posted = post(tls, "pushover", answer={"status": 1})
    assert (delivery.verdict, posted.path) == (DeliveryVerdict.SENT, "/1/messages.json")
    keys = {"token": KEY, "user": USER, "sound": "siren"}
    assert posted.fields == keys | {"title": "warm", "message": LINE, "priority": "1"}


@pytest.mark.parametrize(
    ("kind", "status", "answer", "said", "wait_s"),
    [
        ("telegram", 429, {"ok": False, "parameters": {"retry_after": 42}}, "too many", 42),
        ("telegram", 429, {"ok": False, "parameters": {"retry_after": "soon"}}, "too many", 0),
        ("telegram", 502, [], "502", 0),
        ("telegram", 401, {"ok": False, "description": KEY}, "token is wrong", None),
        ("telegram", 400, {"ok": False, "parameters": {"migrate_to_chat_id": -1}}, "supergroup", None),
        ("gotify", 401, {"errorDescription": KEY}, "token is wrong", None),
        ("gotify", 503, None, "503", 0),
        ("pushover", 400, {"status": 0, "user": "invalid", "errors": [KEY]}, "user's key", None),
        ("pushover", 200, {"status": 0}, "did not take", None),
        ("pushover", 429, {"status": 0}, "this month", 3_600),
        ("pushover", 500, None, "500", 0),
    ],
)
def test_an_error_is_permanent_or_names_a_wait(
    tls: Tls, kind: str, status: int, answer: object, said: str, wait_s: int | None
) -> None:
    delivery, _ = post(tls, kind, status, answer)
    assert (delivery.verdict, delivery.is_permanent) == (DeliveryVerdict.FAILED, wait_s is None)
    assert delivery.retry_after_ns == (wait_s or 0) * 10**9
    assert said in delivery.reason
    assert KEY not in delivery.reason


def sent(message: Message) -> dict[str, Any]:
    return fields_of(push_request(message)[1].content)


@pytest.mark.parametrize(
    ("kind", "field", "units_max"), [("telegram", "text", 4_096), ("pushover", "message", 1_024)]
)
def test_text_is_cut_at_the_limit_of_the_service(kind: str, field: str, units_max: int) -> None:
    url = f"https://{HOST}{PATHS[kind]}"
    note = replace(alarm_message(kind, url), events=(), ages_ns=(), note="x")
    room = units_max - len(sent(note)[field]) + 1
    for count, end in ((room - 1, "x"), (room, "x"), (room + 1, "…")):
        text = sent(replace(note, note="x" * count))[field]
        assert (len(text), text[-1]) == (min(units_max, units_max + count - room), end)
    many = sent(alarm_message(kind, url, "🧊" * 200, count=30))[field]
    assert many.endswith(" more")
    assert (len(many.encode("utf-16-le")) // 2 if kind == "telegram" else len(many)) <= units_max


@pytest.mark.parametrize(
    ("kind", "more", "priorities"),
    [
        ("gotify", "", [8, 5]),
        ("gotify", "&priority=2", [2, 2]),
        ("pushover", "", [1, 0]),
        ("pushover", "&priority=-1", [-1, -1]),
    ],
)
def test_an_end_is_never_louder_than_a_beginning(kind: str, more: str, priorities: list[int]) -> None:
    messages = [
        alarm_message(kind, f"https://{HOST}{PATHS[kind]}{more}", firing=one) for one in (True, False)
    ]
    assert [int(sent(message)["priority"]) for message in messages] == priorities
