"""One HTTP request that ends after a fixed time, whatever the receiver does. It blocks, so it needs its own thread.

No redirect is followed.
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial

from msgspec import Struct

from appliance.alarms.interfaces import Delivery, DeliveryVerdict
from appliance.alarms.notify.address_check import refusal
from appliance.alarms.notify.connections import (
    ANSWER_TIMEOUT_S,
    REQUEST_TIMEOUT_S,
    Resolve,
    Withheld,
    connect,
    plain_failures,
    resolve,
    time_left,
)
from appliance.alarms.notify.requests import Body
from appliance.host.http.client import Answer, HttpConnection
from appliance.state.alarms.urls import TargetUrl
from appliance.times.nanoseconds import SECOND_NS


def verdict_of(response: Answer) -> Delivery:
    """Map the HTTP status of a response to a delivery result. The response's text is never shown."""
    if 200 <= response.status < 300:
        return Delivery(DeliveryVerdict.SENT)
    reason = f"it answered {response.status}"
    if 300 <= response.status < 400:
        reason += ", a redirect: set the address that it leads to"
    return Delivery(DeliveryVerdict.FAILED, reason, response.retry_after_s * SECOND_NS)


class HttpPost(Struct, frozen=True):
    """The settings that all requests share. trusted: checks the certificates of receivers."""

    trusted: ssl.SSLContext
    resolve: Resolve = resolve
    timeout_s: float = REQUEST_TIMEOUT_S
    answer_timeout_s: float = ANSWER_TIMEOUT_S

    def send(
        self,
        url: TargetUrl,
        body: Body,
        *,
        is_loopback_allowed: bool,
        may_send: Callable[[], bool],
        wants_content: bool = False,
    ) -> Answer:
        """POST a body, and return the response. Raises NotSent, or Withheld if `may_send` is false once connected.

        wants_content: also read the response's body. Otherwise only status and headers are read.
        """
        deadline = time.monotonic() + self.timeout_s
        refusal_of = partial(refusal, is_encrypted=url.is_encrypted, is_loopback_allowed=is_loopback_allowed)
        connection = HttpConnection(
            url.host,
            url.port,
            partial(connect, self.resolve, url.host, url.port, deadline, refusal_of),
            self.trusted if url.is_encrypted else None,
        )
        headers = {
            "Content-Type": body.content_type,
            "Connection": "close",
            **({"Authorization": url.authorization} if url.authorization else {}),
            **body.headers,
        }
        with plain_failures(url.host, self.timeout_s), closing(connection):
            connection.open()
            if not may_send():
                raise Withheld
            connection.send("POST", url.path, headers, body.content, time_left(deadline))
            with plain_failures(url.host, self.answer_timeout_s):
                return connection.answer(
                    self.answer_timeout_s, content_s=self.timeout_s if wants_content else 0
                )
