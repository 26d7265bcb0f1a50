"""E-mail to a real mail server (aiosmtpd) on loopback, with real TLS."""

from __future__ import annotations

import asyncio
import email
import email.policy
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from email.message import EmailMessage
from itertools import groupby
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote

import pytest
from aiosmtpd.smtp import SMTP, AuthResult, Envelope
from msgspec import Struct, field
from msgspec.structs import replace

from appliance.alarms.interfaces import DeliveryVerdict
from appliance.alarms.notify import smtp
from appliance.alarms.notify.sender import trusted_authorities
from tests.alarms.notify.delivering import HOST, Tls, alarm_message, deliver

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore:Session.login_data is deprecated"),
    pytest.mark.filterwarnings("ignore:Requiring AUTH while not requiring TLS"),
]

USER = "anna@example.org"
PASSWORD = "gehe1m/ü#?"


class Mailbox(Struct, dict=True):
    """The handler of the server. refusals: the answer to a recipient that it does not take."""

    port: int = 0
    envelopes: list[Envelope] = field(default_factory=list)
    logins: list[str] = field(default_factory=list)
    refusals: dict[str, str] = field(default_factory=dict)
    names: list[str] = field(default_factory=list)
    before_confirming: Callable[[SMTP], object] = lambda _: None

    def url(
        self, scheme: str = "smtps", password: str = PASSWORD, host: str = HOST, to: str = "b+x@example.org"
    ) -> str:
        return f"{scheme}://{USER}:{quote(password, safe='')}@{host}:{self.port}?to={to}"

    def authenticate(
        self, _server: Any, _session: Any, _envelope: Any, mechanism: str, login: Any
    ) -> AuthResult:
        self.logins.append(mechanism)
        if (login.login.decode(), login.password.decode()) == (USER, PASSWORD):
            return AuthResult(success=True)
        return AuthResult(success=False, handled=False, message=f"535 {login.password.decode()} is wrong")

    async def handle_RCPT(self, _server: Any, _session: Any, envelope: Envelope, address: str, _: Any) -> str:
        if address not in self.refusals:
            envelope.rcpt_tos.append(address)
        return self.refusals.get(address, "250 OK")

    async def handle_DATA(self, server: SMTP, session: Any, envelope: Envelope) -> str:
        self.envelopes.append(envelope)
        self.names.append(session.host_name)
        self.before_confirming(server)
        return "250 OK"

    def mail(self) -> EmailMessage:
        (envelope,) = self.envelopes
        assert isinstance(envelope.content, bytes)
        return email.message_from_bytes(envelope.content, policy=email.policy.SMTP)


@contextmanager
def mail_server(tls: Tls, scheme: str = "smtps", without: tuple[str, ...] = ()) -> Iterator[Mailbox]:
    """Run a server. With the scheme `plain` it has no TLS, and would take a password all the same."""
    mailbox = Mailbox()
    loop = asyncio.new_event_loop()

    def session() -> SMTP:
        return SMTP(
            mailbox,
            hostname=HOST,
            tls_context=tls.server if scheme == "smtp" else None,
            authenticator=mailbox.authenticate,
            auth_required=True,
            auth_require_tls=scheme == "smtp",
            auth_exclude_mechanism=without,
            loop=loop,
        )

    async def stop() -> None:
        server.close()
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)

    server = loop.run_until_complete(
        loop.create_server(session, "127.0.0.1", 0, ssl=tls.server if scheme == "smtps" else None)
    )
    mailbox.port = server.sockets[0].getsockname()[1]
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield mailbox
    finally:
        asyncio.run_coroutine_threadsafe(stop(), loop).result(30)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


@pytest.mark.parametrize(
    ("scheme", "without", "mechanism"), [("smtps", (), "PLAIN"), ("smtp", ("PLAIN",), "LOGIN")]
)
def test_an_alarm_arrives_as_plain_text(
    tls: Tls, scheme: str, without: tuple[str, ...], mechanism: str
) -> None:
    with mail_server(tls, scheme, without) as mailbox:
        delivery = deliver(alarm_message("email", mailbox.url(scheme), "Kühltruhe <b>"), tls.client)
    assert (delivery.verdict, delivery.reason, mailbox.logins) == (DeliveryVerdict.SENT, "", [mechanism])
    assert (mailbox.envelopes[0].mail_from, mailbox.envelopes[0].rcpt_tos) == (USER, ["b+x@example.org"])
    line = "Kühltruhe <b> is -7 °C, above -10 °C"
    assert (mailbox.mail()["Subject"], mailbox.mail().get_content()) == (f"warm: {line}", f"{line}\r\n")
    assert mailbox.mail().get_content_type() == "text/plain"


def test_a_subject_leaves_out_a_title_that_its_line_repeats(tls: Tls) -> None:
    with mail_server(tls) as mailbox:
        deliver(alarm_message("email", mailbox.url(), "Warm room"), tls.client)
    assert mailbox.mail()["Subject"] == "Warm room is -7 °C, above -10 °C"


@pytest.mark.parametrize(
    "name", ["a\r\nBcc: x@example.org\r\n\r\n.\r\nQUIT", "=?utf-8?q?a=0D=0ABcc:_x@example.org?=", "€" * 2_000]
)
def test_a_name_stays_text_in_the_subject_and_the_body(tls: Tls, name: str) -> None:
    with mail_server(tls) as mailbox:
        assert (
            deliver(alarm_message("email", mailbox.url(), name), tls.client).verdict is DeliveryVerdict.SENT
        )
    mail = mailbox.mail()
    assert (len(mail.keys()), mail["Bcc"], mail.defects) == (9, None, [])
    assert name.split()[0][:100] in mail["Subject"]
    assert name.split()[-1] in mail.get_content()


def test_no_password_is_sent_to_a_server_without_starttls(tls: Tls) -> None:
    with mail_server(tls, "plain") as mailbox:
        delivery = deliver(alarm_message("email", mailbox.url("smtp")), tls.client)
    assert "offers no STARTTLS" in delivery.reason
    assert (mailbox.logins, mailbox.envelopes) == ([], [])


@pytest.mark.parametrize("scheme", ["smtps", "smtp"])
def test_no_password_is_sent_to_a_server_with_a_wrong_certificate(tls: Tls, scheme: str) -> None:
    with mail_server(tls, scheme) as mailbox:
        other_name = deliver(alarm_message("email", mailbox.url(scheme, host="other.example")), tls.client)
        other_authority = deliver(
            alarm_message("email", mailbox.url(scheme)), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        )
    assert "is not trusted" in other_name.reason
    assert "is not trusted" in other_authority.reason
    assert mailbox.logins == []


def test_the_environment_names_more_authorities(tls: Tls, tmp_path: Path) -> None:
    file = tmp_path / "own.pem"
    file.write_text("".join(map(ssl.DER_cert_to_PEM_cert, tls.client.get_ca_certs(binary_form=True))))
    with mail_server(tls) as mailbox:
        verdicts = [
            deliver(alarm_message("email", mailbox.url()), trusted_authorities(environment)).verdict
            for environment in ({"SSL_CERT_FILE": str(file)}, {"SSL_CERT_FILE": f"{file}.missing"})
        ]
    assert verdicts == [DeliveryVerdict.SENT, DeliveryVerdict.FAILED]


def test_a_wrong_password_is_permanent_and_is_not_repeated_in_the_reason(tls: Tls) -> None:
    with mail_server(tls) as mailbox:
        delivery = deliver(alarm_message("email", mailbox.url(password="other")), tls.client)
    assert delivery.reason == "the mail server refused the user or the password (535)"
    assert delivery.is_permanent


@pytest.mark.parametrize(("answer", "is_permanent"), [("550 unknown", True), ("451 later", False)])
def test_a_refused_recipient_keeps_no_other_from_being_notified(
    tls: Tls, answer: str, *, is_permanent: bool
) -> None:
    with mail_server(tls) as mailbox:
        mailbox.refusals["a@example.org"] = answer
        alone = deliver(alarm_message("email", mailbox.url(to="a@example.org")), tls.client)
        both = deliver(alarm_message("email", mailbox.url(to="a@example.org,b@example.org")), tls.client)
    assert (alone.verdict, alone.is_permanent) == (DeliveryVerdict.FAILED, is_permanent)
    assert (both.verdict, both.reason) == (
        DeliveryVerdict.SENT if is_permanent else DeliveryVerdict.FAILED,
        f"the mail server refused recipient 1 ({answer[:3]})",
    )
    assert [envelope.rcpt_tos for envelope in mailbox.envelopes] == [["b@example.org"]]


@pytest.mark.parametrize("later", ["", "550 unknown"])
def test_a_deferred_recipient_is_tried_again_and_nobody_gets_a_line_twice(tls: Tls, later: str) -> None:
    with mail_server(tls) as mailbox:
        url = mailbox.url(to="a@example.org,b@example.org")
        mailbox.refusals["a@example.org"] = "450 greylisted"
        first = deliver(alarm_message("email", url), tls.client)
        again = deliver(replace(alarm_message("email", url), reached=first.reached), tls.client)
        mailbox.refusals = {"a@example.org": later} if later else {}
        last = deliver(replace(alarm_message("email", url, count=2), reached=again.reached), tls.client)
    assert [one.verdict for one in (first, again, last)] == [
        DeliveryVerdict.FAILED,
        DeliveryVerdict.FAILED,
        DeliveryVerdict.SENT,
    ]
    assert last.reason == (later and "the mail server refused recipient 1 (550)")
    line_counts = sorted(
        (one.rcpt_tos, len(Mailbox(envelopes=[one]).mail().get_content().splitlines()))
        for one in mailbox.envelopes
    )
    assert line_counts == [(["a@example.org"], 2)] * (not later) + [(["b@example.org"], 1)] * 2


def test_a_server_may_take_ten_minutes_to_confirm_a_message(
    tls: Tls, monkeypatch: pytest.MonkeyPatch
) -> None:
    waits: list[float] = []
    monkeypatch.setattr(smtp, "time_left", lambda deadline: waits.append(deadline) or 30.0)
    monkeypatch.setattr(smtp, "time", SimpleNamespace(monotonic=lambda: 1e12))
    monkeypatch.setattr("appliance.alarms.notify.connections.time_left", lambda _: 30.0)
    with mail_server(tls) as mailbox:
        assert deliver(alarm_message("email", mailbox.url()), tls.client).verdict is DeliveryVerdict.SENT
    assert [wait - 1e12 for wait, _ in groupby(waits)] == [300, 600, 2]


def test_a_broken_connection_does_not_forget_the_recipients_before_it(tls: Tls) -> None:
    with mail_server(tls) as mailbox:
        mailbox.before_confirming = lambda server: len(mailbox.envelopes) == 2 and server.transport.abort()
        message = alarm_message("email", mailbox.url(to="a@example.org,b@example.org"), count=2)
        delivery = deliver(replace(message, reached=frozenset({("a@example.org", 1)})), tls.client)
    assert delivery.verdict is DeliveryVerdict.FAILED
    assert delivery.reached == {("a@example.org", 1), ("a@example.org", 2)}


def test_the_greeting_names_the_own_address_but_never_loopback(tls: Tls) -> None:
    with mail_server(tls) as mailbox:
        deliver(alarm_message("email", mailbox.url()), tls.client)
    assert mailbox.names == ["raftberry.local"]
    assert [smtp.own_name(one) for one in ("192.168.1.5", "fd00::5%eth0")] == [
        "[192.168.1.5]",
        "[IPv6:fd00::5]",
    ]


def test_mail_obeys_the_address_check_and_the_loss_of_leadership(tls: Tls) -> None:
    with mail_server(tls) as mailbox:
        message = alarm_message("email", mailbox.url())
        assert "this very machine" in deliver(message, tls.client, is_local=False).reason
        assert mailbox.logins == []
        assert deliver(message, tls.client, may_send=lambda: False).verdict is DeliveryVerdict.WITHHELD
    assert mailbox.envelopes == []


def _say_nothing(connection: socket.socket) -> None:
    connection.recv(1)


def _greet_without_end(connection: socket.socket) -> None:
    while True:
        connection.sendall(b"220-hello\r\n" * 100)


@pytest.mark.parametrize(
    ("behaviour", "timeout_s", "reason"),
    [
        (_say_nothing, 0.05, "no answer within 0.05 s"),
        (_greet_without_end, 30, "the answer is no SMTP"),
        (lambda connection: connection.sendall(b"SSH-2.0\r\n"), 30, "the answer is no SMTP"),
        (lambda _: None, 30, "the mail server ended the connection"),
    ],
)
def test_a_server_that_misbehaves_ends_the_request(
    tls: Tls,
    monkeypatch: pytest.MonkeyPatch,
    behaviour: Callable[[socket.socket], None],
    timeout_s: float,
    reason: str,
) -> None:
    monkeypatch.setattr(smtp, "COMMAND_TIMEOUT_S", timeout_s)
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            with suppress(OSError), server.accept()[0] as connection:
                behaviour(connection)

        thread = threading.Thread(target=serve)
        thread.start()
        url = Mailbox(server.getsockname()[1]).url("smtp")
        delivery = deliver(alarm_message("email", url), tls.client)
        server.shutdown(socket.SHUT_RDWR)
        thread.join()
    assert (delivery.verdict, delivery.reason) == (DeliveryVerdict.FAILED, reason)
