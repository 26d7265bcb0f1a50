"""Hands one e-mail to a mail server, with a timeout for each step. It blocks, so it needs its own thread.

Invariant: the password and the message are sent only after TLS has begun and the certificate was checked. Of the
server's answers only the codes are shown.
"""

from __future__ import annotations

import base64
import io
import ipaddress
import logging
import smtplib
import socket
import ssl
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import Any, Final

from appliance.alarms.interfaces import Delivery, DeliveryVerdict, Message
from appliance.alarms.notify.address_check import refusal
from appliance.alarms.notify.connections import (
    NotSent,
    Resolve,
    Withheld,
    connect,
    plain_failures,
    time_left,
)
from appliance.alarms.notify.mail_text import mail_of
from appliance.state.alarms.mail_urls import MailUrl, parse_mail_url

log = logging.getLogger(__name__)

ANSWER_BYTES_MAX: Final = 64 * 1024
"""The most bytes that are read from a server before TLS begins, and again afterwards."""

COMMAND_TIMEOUT_S: Final = 300.0
CONFIRMATION_TIMEOUT_S: Final = 600.0
"""The timeouts of RFC 5321, 4.5.3.2: for the greeting and each command, and for the answer to the whole text.

A server that checks a message has it already, so a client that gives up early sends copies."""

QUIT_TIMEOUT_S: Final = 2.0
"""Short, because the server has accepted the mail by then, and its reply changes nothing."""

_LOOPBACK_NAME: Final = "raftberry.local"


class _Refused(NotSent):
    """The server answered a step with an error. Codes from 500 on are permanent."""

    def __init__(self, step: str, code: int) -> None:
        super().__init__(f"the mail server refused {step} ({code})" if code > 0 else "the answer is no SMTP")
        self.is_permanent = code >= 500


class _BoundedReader(io.RawIOBase):
    """Reads from a connection until the deadline of a step, or ANSWER_BYTES_MAX.

    smtplib has neither limit: it keeps every line of a reply that never ends, which took 200 MB in a second.
    """

    def __init__(self, connection: socket.socket, deadline: Callable[[], float]) -> None:
        self._connection = connection
        self._deadline = deadline
        self._count = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if self._count > ANSWER_BYTES_MAX:
            raise NotSent("the answer is no SMTP")
        self._connection.settimeout(time_left(self._deadline()))
        count = self._connection.recv_into(buffer)
        self._count += count
        return count


class _Client(smtplib.SMTP):
    """A client in which each reply has its own deadline. The caller connects it with `use`."""

    def __init__(self, may_send: Callable[[], bool]) -> None:
        # Without a name, smtplib would look one up.
        super().__init__(local_hostname=_LOOPBACK_NAME)
        self._may_send = may_send
        self.reply_timeout_s = COMMAND_TIMEOUT_S
        self._deadline = 0.0

    def use(self, connection: socket.socket) -> None:
        # A new reader drops what the server sent ahead of TLS.
        self.sock = connection
        self.file = io.BufferedReader(_BoundedReader(connection, lambda: self._deadline))
        self.local_hostname = own_name(connection.getsockname()[0])

    def data(self, msg: Any) -> tuple[int, bytes]:
        if not self._may_send():
            raise Withheld
        self.reply_timeout_s = CONFIRMATION_TIMEOUT_S
        try:
            return super().data(msg)
        finally:
            self.reply_timeout_s = COMMAND_TIMEOUT_S

    def getreply(self) -> tuple[int, bytes]:
        self._deadline = time.monotonic() + self.reply_timeout_s
        try:
            reply = super().getreply()
        except smtplib.SMTPServerDisconnected as error:
            if isinstance(error.__context__, TimeoutError):
                raise NotSent(f"no answer within {self.reply_timeout_s:g} s") from error
            raise
        assert self.sock is not None
        self.sock.settimeout(COMMAND_TIMEOUT_S)
        return reply


def own_name(address: str) -> str:
    """Return the name in EHLO: the connection's own address, as RFC 5321 asks of a client without a public name.

    Relays refuse an address of loopback, which a connection has if it goes through a tunnel.
    """
    own = ipaddress.ip_address(address.partition("%")[0])
    if own.is_loopback:
        return _LOOPBACK_NAME
    return f"[{own}]" if own.version == 4 else f"[IPv6:{own}]"


def send_mail(
    message: Message,
    *,
    trusted: ssl.SSLContext,
    resolve: Resolve,
    timeout_s: float,
    is_loopback_allowed: bool,
    may_send: Callable[[], bool],
) -> Delivery:
    """Submit a notification to a mail server over TLS, and return the delivery result.

    `may_send` is asked before each DATA command. timeout_s: for connecting, and for the TLS handshake.
    """
    url = parse_mail_url(message.target.url)
    deadline = time.monotonic() + timeout_s
    client = _Client(may_send)
    submission = _Submission(client, url, message)
    try:
        with plain_failures(url.host, timeout_s), closing(client), _plain_replies():
            refusal_of = partial(refusal, is_encrypted=True, is_loopback_allowed=is_loopback_allowed)
            connection = connect(resolve, url.host, url.port, deadline, refusal_of)
            client.use(connection)
            _begin(client, connection, url, trusted, timeout_s)
            if url.user:
                _log_in(client, url)
            delivery = submission.run()
            client.reply_timeout_s = QUIT_TIMEOUT_S
            with suppress(OSError, NotSent):
                client.quit()
    except NotSent as error:
        return submission.failed(error)
    except Withheld:
        return Delivery(DeliveryVerdict.WITHHELD, reached=submission.reached)
    if delivery.reason:
        log.warning("message to %s: %s", message.target.name, delivery.reason)
    return delivery


@contextmanager
def _plain_replies() -> Iterator[None]:
    """Turn the errors of smtplib into NotSent."""
    try:
        yield
    except smtplib.SMTPSenderRefused as error:
        raise _Refused("the sender's address", error.smtp_code) from error
    except smtplib.SMTPResponseException as error:
        raise _Refused("the message", error.smtp_code) from error
    except smtplib.SMTPServerDisconnected as error:
        raise NotSent("the mail server ended the connection") from error


def _begin(
    client: _Client, connection: socket.socket, url: MailUrl, trusted: ssl.SSLContext, timeout_s: float
) -> None:
    """Greet the server, and leave the connection encrypted. timeout_s: for the handshake of TLS."""
    if url.uses_starttls:
        _expect("the connection", client.getreply(), 220)
        _expect("the greeting", client.ehlo(), 250)
        if not client.has_extn("starttls"):
            raise NotSent("the mail server offers no STARTTLS, and nothing is sent unencrypted")
        _expect("STARTTLS", client.docmd("STARTTLS"), 220)
    connection.settimeout(timeout_s)
    client.use(trusted.wrap_socket(connection, server_hostname=url.host))
    if not url.uses_starttls:
        _expect("the connection", client.getreply(), 220)
    _expect("the greeting", client.ehlo(), 250)


def _log_in(client: smtplib.SMTP, url: MailUrl) -> None:
    """Log in with PLAIN or LOGIN. smtplib's own login raises UnicodeEncodeError for a password with an umlaut."""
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
    """Sends each recipient the alarm events that it has not got yet.

    Those who lack the same events share one e-mail.
    """

    def __init__(self, client: _Client, url: MailUrl, message: Message) -> None:
        self._client = client
        self._url = url
        self._message = message
        self.reached = message.reached_of(url.recipients)
        self._refusals: dict[str, int] = {}

    def run(self) -> Delivery:
        """Send the e-mails. The result is a failure while a recipient is deferred. Raises NotSent, Withheld."""
        groups: dict[frozenset[int], list[str]] = {}
        for recipient in self._url.recipients:
            if lacking := self._message.lacking(recipient):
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
        return Delivery(DeliveryVerdict.FAILED, reason, reached=self.reached)

    def failed(self, error: NotSent) -> Delivery:
        is_permanent = isinstance(error, _Refused) and error.is_permanent
        return Delivery(DeliveryVerdict.FAILED, str(error), is_permanent=is_permanent, reached=self.reached)

    def _submit(self, ids: frozenset[int], recipients: list[str]) -> None:
        mail = mail_of(self._message.part(ids), self._url)
        try:
            refused = self._client.send_message(mail, self._url.sender, recipients)
            self.reached |= {(one, number) for one in recipients if one not in refused for number in ids}
        except smtplib.SMTPRecipientsRefused as error:
            refused = error.recipients
        self._refusals |= {recipient: code for recipient, (code, _) in refused.items()}


def _expect(step: str, reply: tuple[int, bytes], code: int) -> None:
    if reply[0] != code:
        raise _Refused(step, reply[0])


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
