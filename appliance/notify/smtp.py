"""Hands one e-mail to a mail server, within a fixed time. It blocks, so it needs its own thread.

Invariant: the password and the message are sent only after TLS has begun and the certificate was checked. Of the
server's answers only the codes are shown.
"""

from __future__ import annotations

import base64
import io
import logging
import smtplib
import socket
import ssl
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from typing import Any, Final

from appliance.node.alarms.interfaces import Delivery, DeliveryVerdict, Message
from appliance.notify.connections import (
    NotSent,
    Resolve,
    Withheld,
    connect,
    encrypt,
    plain_failures,
    time_left,
)
from appliance.notify.mail_text import mail_of
from appliance.state.alarms.mail_urls import MailUrl, parse_mail_url

log = logging.getLogger(__name__)

ANSWER_BYTES_MAX: Final = 64 * 1024
"""The most that a server may say before TLS begins, and again afterwards."""

_OWN_NAME: Final = "[127.0.0.1]"
"""The name in EHLO. A node has no public name, and its address is of no use to the server."""


class _Refused(Exception):
    """The server answered a step with an error. Codes from 500 on are permanent."""

    def __init__(self, step: str, code: int) -> None:
        super().__init__(f"the mail server refused {step} ({code})" if code > 0 else "the answer is no SMTP")
        self.is_permanent = code >= 500


class _BoundedReader(io.RawIOBase):
    """Reads from a connection until a deadline or ANSWER_BYTES_MAX. smtplib has neither limit."""

    def __init__(self, connection: socket.socket, deadline: float) -> None:
        self._connection = connection
        self._deadline = deadline
        self._count = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if self._count > ANSWER_BYTES_MAX:
            raise NotSent("the answer is no SMTP")
        self._connection.settimeout(time_left(self._deadline))
        count = self._connection.recv_into(buffer)
        self._count += count
        return count


def send_mail(
    message: Message,
    *,
    trusted: ssl.SSLContext,
    resolve: Resolve,
    timeout_s: float,
    is_loopback_allowed: bool,
    may_send: Callable[[], bool],
) -> Delivery:
    """Send a message to an e-mail target. Calls `may_send` after the login. Raises NotSent, Withheld."""
    url = parse_mail_url(message.target.url)
    deadline = time.monotonic() + timeout_s
    with plain_failures(url.host, timeout_s), closing(smtplib.SMTP(local_hostname=_OWN_NAME)) as client:
        client.sock = connect(
            resolve, url.host, url.port, deadline, is_encrypted=True, is_loopback_allowed=is_loopback_allowed
        )
        submission = _Submission(client, url, message)
        try:
            _begin(client, client.sock, url, trusted, deadline)
            if url.user:
                _log_in(client, url)
            if not may_send():
                raise Withheld
            delivery = submission.run()
        except _Refused as error:
            return submission.failed(error)
        except smtplib.SMTPResponseException as error:
            return submission.failed(_Refused("the message", error.smtp_code))
        except smtplib.SMTPServerDisconnected as error:
            if isinstance(error.__context__, TimeoutError):
                raise TimeoutError from error
            raise NotSent("the mail server ended the connection") from error
        with suppress(OSError, NotSent):
            client.quit()
    if delivery.reason:
        log.warning("message to %s: %s", message.target.name, delivery.reason)
    return delivery


def _begin(
    client: smtplib.SMTP, connection: socket.socket, url: MailUrl, trusted: ssl.SSLContext, deadline: float
) -> None:
    """Greet the server, and leave the connection encrypted."""

    def use(connection: socket.socket) -> None:
        # A new reader drops what the server sent ahead of TLS.
        client.sock = connection
        client.file = io.BufferedReader(_BoundedReader(connection, deadline))

    use(connection if url.uses_starttls else encrypt(connection, trusted, url.host, deadline))
    _expect("the connection", client.getreply(), 220)
    _expect("the greeting", client.ehlo(), 250)
    if url.uses_starttls:
        if not client.has_extn("starttls"):
            raise NotSent("the mail server offers no STARTTLS, and nothing is sent unencrypted")
        _expect("STARTTLS", client.docmd("STARTTLS"), 220)
        use(encrypt(connection, trusted, url.host, deadline))
        _expect("the greeting", client.ehlo(), 250)


def _log_in(client: smtplib.SMTP, url: MailUrl) -> None:
    """Log in with PLAIN or LOGIN. smtplib's own login takes only ASCII."""
    step = "the user or the password"
    mechanisms = client.esmtp_features.get("auth", "").upper().split()
    if "PLAIN" in mechanisms:
        _expect(step, client.docmd("AUTH PLAIN", _base64(f"\0{url.user}\0{url.password}")), 235)
    elif "LOGIN" in mechanisms:
        _expect(step, client.docmd("AUTH LOGIN"), 334)
        _expect(step, client.docmd(_base64(url.user)), 334)
        _expect(step, client.docmd(_base64(url.password)), 235)
    else:
        raise NotSent("the mail server offers no login by password")


class _Submission:
    """Gives each recipient the events that it has not got yet. Those who lack the same events share one e-mail."""

    def __init__(self, client: smtplib.SMTP, url: MailUrl, message: Message) -> None:
        self._client = client
        self._url = url
        self._message = message
        self._ids = [event.id for event in message.events] or [0]
        self._reached = message.reached & {(one, number) for one in url.recipients for number in self._ids}
        self._refusals: dict[str, int] = {}

    def run(self) -> Delivery:
        """Send the e-mails. The result is a failure while a recipient is deferred. Raises _Refused."""
        groups: dict[frozenset[int], list[str]] = {}
        for recipient in self._url.recipients:
            if lacking := frozenset(one for one in self._ids if (recipient, one) not in self._reached):
                groups.setdefault(lacking, []).append(recipient)
        for ids, recipients in groups.items():
            self._submit(ids, recipients)
        if self._refusals.keys() == set(self._url.recipients):
            return self.failed(_Refused("the recipient's address", min(self._refusals.values())))
        refusals = [
            _Refused(f"recipient {number}", self._refusals[recipient])
            for number, recipient in enumerate(self._url.recipients, 1)
            if recipient in self._refusals
        ]
        reason = "; ".join(map(str, refusals))
        if all(one.is_permanent for one in refusals):
            return Delivery(DeliveryVerdict.SENT, reason)
        return Delivery(DeliveryVerdict.FAILED, reason, reached=self._reached)

    def failed(self, error: _Refused) -> Delivery:
        return Delivery(
            DeliveryVerdict.FAILED, str(error), is_permanent=error.is_permanent, reached=self._reached
        )

    def _submit(self, ids: frozenset[int], recipients: list[str]) -> None:
        client = self._client
        _expect("the sender's address", client.docmd(f"MAIL FROM:<{self._url.sender}>"), 250)
        codes = {recipient: client.docmd(f"RCPT TO:<{recipient}>")[0] for recipient in recipients}
        self._refusals |= {recipient: code for recipient, code in codes.items() if code not in (250, 251)}
        taken = codes.keys() - self._refusals.keys()
        if not taken:
            # A server may hang up after a refusal, which says more than that does.
            with suppress(smtplib.SMTPServerDisconnected):
                client.rset()
            return
        _expect("the message", client.data(mail_of(_part_of(self._message, ids), self._url)), 250)
        self._reached |= {(recipient, number) for recipient in taken for number in ids}


def _part_of(message: Message, ids: frozenset[int]) -> Message:
    """Return a message with only these of its events."""
    places = [place for place, event in enumerate(message.events) if event.id in ids]
    return replace(
        message,
        events=tuple(message.events[place] for place in places),
        ages_ns=tuple(message.ages_ns[place] for place in places),
    )


def _expect(step: str, reply: tuple[int, bytes], code: int) -> None:
    if reply[0] != code:
        raise _Refused(step, reply[0])


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
