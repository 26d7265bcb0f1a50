"""Calls of an owner's page, on the node with many series of reads.py."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import closing
from typing import Final

from appliance.limits import PAGE_REQUEST_BYTES_MAX
from tests.limits.case import Case, Target
from tests.limits.reads import SHORT_SERIES, houses
from tests.process.support.logins import CALL, log_in, new_link, page_of
from tests.process.support.nodes import Node

BODY_BYTES: Final = PAGE_REQUEST_BYTES_MAX - 100

_HEADERS: Final[dict[str, dict[str, str]]] = {}
"""The headers of an owner's page, by the node's web address."""


def headers_for(node: Node) -> dict[str, str]:
    if node.web_address not in _HEADERS:
        with closing(log_in(page_of(node), new_link(node))) as page:
            cookie = "; ".join(f"{name}={value}" for name, value in page.cookies.items())
            _HEADERS[node.web_address] = {"Origin": page.headers["origin"], "Cookie": cookie}
    return _HEADERS[node.web_address]


def call(name: str, method: str, make: Callable[[int], str], size: int, outcomes: str) -> Case:
    def send(target: Target, size: int) -> str:
        return target.http("POST", CALL + method, make(size).encode(), headers_for(target.node))

    return Case(f"a page's call with {name}", send, size, outcomes)


def users(size: int) -> str:
    return '{"users":[' + ",".join(["{}"] * (size // 3)) + "]}"


def listing(count: int) -> str:
    return json.dumps({"sensor": houses(count)})


def ignore_rule(count: int) -> str:
    return json.dumps(
        {"rule": {"filter": "#", "exceptions": [f"{'+/' * 150}x{each}" for each in range(count)]}}
    )


CASES: Final = [
    call("empty elements", "MqttService/SetMqttUsers", users, BODY_BYTES, "400"),
    call("too many elements", "MqttService/SetMqttUsers", users, 4 << 20, "400"),
    call("deep nesting", "AlarmService/SetAlarm", lambda size: '{"alarm":' * (size // 9), BODY_BYTES, "400"),
    call(
        "a long number",
        "AlarmService/MuteAlarm",
        lambda size: f'{{"for_nano":{"9" * size}}}',
        BODY_BYTES,
        "400",
    ),
    call("many exceptions", "MqttIgnoreService/PreviewIgnoreRule", ignore_rule, 100, "200"),
    call("a list of all series", "ReadingService/ListSeries", listing, SHORT_SERIES, "400"),
    call("all newest readings", "ReadingService/GetLatest", listing, SHORT_SERIES, "400"),
]
