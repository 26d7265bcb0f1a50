"""Which answers are receipts, refusals, or neither."""

from __future__ import annotations

import pytest

from appliance.forward.receiver import (
    NotTaken,
    ReceiverConnection,
    Refused,
    parse_receiver,
    try_receiver,
)
from appliance.forwarding import Cause
from tests.forward.receiver import line_receiver

HTML = {"Content-Type": "text/html; charset=utf-8"}
INFLUXDB = {"X-Influxdb-Build": "OSS", "X-Influxdb-Version": "v2.7.1"}
VICTORIAMETRICS = {"X-Server-Hostname": "big"}
PAGE = b"<!DOCTYPE html><html><body>Log in</body></html>"
ROUTES = b'{"buckets":"/api/v2/buckets","write":"/api/v2/write"}'


@pytest.fixture(scope="module")
def receiver():
    with line_receiver() as found:
        yield found


def answering(receiver, path, status, headers, body):
    receiver.answer, receiver.headers = lambda lines: (status, body), headers
    return parse_receiver(f"http://127.0.0.1:{receiver.port}{path}", {})


@pytest.mark.parametrize(
    ("path", "status", "headers", "body", "verdict"),
    [
        ("/write", 204, {}, b"", "taken"),
        ("/write", 200, HTML, b"", "taken"),
        ("/write", 200, HTML, b"OK", "taken"),
        ("/write", 200, HTML, b'{"stored":"<b>3</b>"}', "taken"),
        ("/ingest", 202, {}, b'{"accepted":1}', "taken"),
        ("/write", 200, {"Content-Type": "application/xml"}, b"<?xml version='1.0'?><ok></ok>", "taken"),
        ("/ingest", 204, INFLUXDB, b"", "taken"),
        ("/api/v2/write?bucket=b", 200, INFLUXDB, b"{}", "taken"),
        ("/write", 400, HTML, b"unable to parse", "refused"),
        ("/write", 413, HTML, PAGE, "refused"),
        ("/write", 200, HTML, PAGE, Cause.HTML_PAGE),
        ("/write", 200, {}, b"\xef\xbb\xbf\n<!-- portal -->\n<HTML lang=de>", Cause.HTML_PAGE),
        ("/write", 200, {}, PAGE.decode().encode("utf-16"), Cause.HTML_PAGE),
        ("/write", 200, HTML, b"<h1>Your data volume is used up</h1>", Cause.HTML_PAGE),
        ("/write", 400, HTML, PAGE, Cause.HTML_PAGE),
        ("/write", 422, {}, PAGE, Cause.HTML_PAGE),
        ("/api/v2/wirte", 200, INFLUXDB, ROUTES, Cause.WRONG_PATH),
        ("/api/v2/x/write", 200, {}, ROUTES, Cause.WRONG_PATH),
        ("/ping", 204, INFLUXDB, b"", Cause.WRONG_PATH),
        ("/health", 200, VICTORIAMETRICS, b"OK", Cause.WRONG_PATH),
        ("/write", 302, {}, b"", Cause.REDIRECT),
        ("/write", 401, INFLUXDB, b"{}", Cause.SECRET_REFUSED),
        ("/write", 403, INFLUXDB, b"{}", Cause.SECRET_REFUSED),
        ("/write", 403, HTML, PAGE, Cause.HTTP_STATUS),
        ("/write", 403, {"X-Raftberry-Write-Scopes": "boiler*"}, b"", "refused"),
    ],
)
def test_an_answer_is_judged(receiver, path, status, headers, body, verdict):
    connection = ReceiverConnection(answering(receiver, path, status, headers, body))
    try:
        connection.post(b"m value=1 1\n")
        found = "taken"
    except Refused:
        found = "refused"
    except NotTaken as trouble:
        found = trouble.failure.cause
    connection.close()
    assert found == verdict


@pytest.mark.parametrize(
    ("path", "headers", "syncs_first"),
    [
        ("/write", INFLUXDB, True),
        ("/api/v3/write_lp?no_sync=true", INFLUXDB, False),
        ("/write", {"X-Influxdb-Build": "telegraf"}, False),
        ("/write", INFLUXDB | VICTORIAMETRICS, False),
        ("/write", {}, False),
    ],
)
def test_only_a_known_database_is_trusted_to_have_synced(receiver, path, headers, syncs_first):
    connection = ReceiverConnection(answering(receiver, path, 204, headers, b""))
    connection.post(b"")
    connection.close()
    assert connection.syncs_first is syncs_first


@pytest.mark.parametrize(
    ("status", "body", "cause"),
    [
        (204, b"", None),
        (400, b"writing requires points", None),
        (400, b"database is required", Cause.REFUSES_ALL),
        (404, b"database not found", Cause.HTTP_STATUS),
        (400, b"no points; see https://docs.example.com/write", None),
        (400, b"Client sent an HTTP request to an HTTPS server.\n", Cause.NEEDS_TLS),
    ],
)
def test_a_trial_passes_a_database_that_only_dislikes_empty_requests(receiver, status, body, cause):
    failure = try_receiver(answering(receiver, "/write", status, {}, body))
    assert (failure and failure.cause) == cause


@pytest.mark.parametrize(
    ("status", "break_count"), [(530, 1), (404, 1), (500, 1), (400, 1), (429, 0), (503, 0)]
)
def test_an_error_of_a_proxy_is_no_sign_of_life(receiver, status, break_count):
    connection = ReceiverConnection(answering(receiver, "/write", 204, VICTORIAMETRICS, b""))
    connection.post(b"")
    answering(receiver, "/write", status, {}, b"error code: 1033")
    with pytest.raises(NotTaken):
        connection.post(b"")
    connection.close()
    assert connection.break_count == break_count


def test_the_count_of_a_partial_write_is_found_at_the_end_of_a_long_message(receiver):
    body = b"partial write: " + b"x" * 1_000 + b" dropped=4321 for database: a"
    connection = ReceiverConnection(answering(receiver, "/write", 422, INFLUXDB, body))
    with pytest.raises(Refused) as refused:
        connection.post(b"m value=1 1\n")
    connection.close()
    assert refused.value.count == 4321


def test_a_receiver_shows_no_secret():
    assert "secret" not in repr(parse_receiver("http://big/write?p=secret", {"INFLUX_TOKEN": "secret"}))


@pytest.mark.parametrize("path", ["/query?db=home", "/api/v2/query?org=farm"])
def test_a_trial_does_not_take_the_path_of_queries_for_one_that_dislikes_empty_requests(receiver, path):
    failure = try_receiver(answering(receiver, path, 400, INFLUXDB, b'missing required parameter "q"'))
    assert failure.cause is Cause.WRONG_PATH


@pytest.mark.parametrize(
    ("status", "body", "cause"),
    [
        (400, b'partial write: field type conflict: input field "value" dropped=1', Cause.OTHER_TYPE),
        (400, b"invalid column type for column 'value'", Cause.OTHER_TYPE),
        (400, b"partial write: points beyond retention policy dropped=2", Cause.BEYOND_RETENTION),
        (422, b"partial write: dropped 1 points outside retention policy", Cause.BEYOND_RETENTION),
        (400, b"partial write: max-series-per-database limit exceeded: (3) dropped=6", Cause.SERIES_LIMIT),
        (400, b"retention policy not found: week", Cause.REFUSES_LINES),
    ],
)
def test_a_usual_refusal_gets_a_cause_in_our_words(receiver, status, body, cause):
    connection = ReceiverConnection(answering(receiver, "/write", status, INFLUXDB, body))
    with pytest.raises(Refused) as refused:
        connection.post(b"m value=1 1\n")
    connection.close()
    assert refused.value.failure.cause is cause


def test_a_trial_believes_each_refusal_of_victoriametrics_which_takes_empty_requests(receiver):
    failure = try_receiver(answering(receiver, "/api/v1/write", 400, VICTORIAMETRICS, b"cannot decompress"))
    assert failure.cause is Cause.WRONG_PATH
