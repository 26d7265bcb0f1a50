"""The write routes where a scenario cannot follow them: failures of the node, the devices' port, and the log."""

from codecs import BOM_UTF8
from unittest.mock import Mock, patch

import pytest

from appliance.errors import NoLeader, OutcomeUnknown, OutOfSpace, Overloaded, Quarantined
from appliance.ingest.influx import handler
from appliance.ingest.left_out import LeftOut
from tests.ingest.line_port import LinePort
from tests.memory_node import NOW_NS, until
from tests.traced_memory import traced_memory


@pytest.mark.parametrize("body", ["", "\n", "# nothing"])
async def test_an_empty_body_commits_nothing(port, body):
    assert (await port.write(body)).status_code == 204
    assert port.node.operations == []


async def test_a_write_does_not_wait_for_a_full_disk(port):
    port.node.write_errors.append(OutOfSpace("disk full"))
    answer = await port.write("a x=1")
    assert (answer.status_code, answer.text) == (503, "disk full\n")


async def test_a_refused_retry_does_not_deny_a_try_that_may_be_stored(port):
    port.node.write_errors += [OutcomeUnknown("may be applied"), NoLeader("nothing was done")]
    with patch("appliance.ingest.appender.time") as time:
        time.monotonic_ns = lambda: 0 if port.node.write_errors else handler.STORE_NS
        assert (await port.write("a x=1")).text == "may be applied\n"


@pytest.mark.parametrize("refusal", [Quarantined, OutOfSpace])
async def test_a_node_that_stops_taking_writes_does_not_deny_an_earlier_try(port, refusal):
    port.node.write_errors += [OutcomeUnknown("may be applied"), refusal("nothing was done")]
    answer = await port.write("a x=1")
    assert (answer.status_code, answer.text) == (503, "may be applied\n")


async def test_a_write_waits_for_the_next_leader(port):
    port.node.write_errors += [NoLeader("no leader"), OutcomeUnknown("who knows"), Overloaded("full")]
    assert (await port.write("a x=1")).status_code == 204
    assert await port.node.readings("a", "x") == {NOW_NS: 1}


@pytest.mark.parametrize("error", [NoLeader("no majority"), Overloaded("disk full"), OutcomeUnknown("doubt")])
@patch.object(handler, "STORE_NS", 0)
async def test_a_temporary_error_is_not_json(port, error):
    port.node.write = Mock(side_effect=error)
    answer = await port.write("a x=1")
    assert (answer.status_code, answer.text, answer.headers["retry-after"]) == (503, f"{error}\n", "5")
    assert answer.headers["content-type"].startswith("text/plain")


async def test_a_node_that_is_not_serving_does_not_call_a_token_invalid(port):
    closed = LinePort(port.node, is_token_required=True)
    with port.node.without_majority():
        assert (await closed.write("a x=1", authorization="Token secret")).status_code == 503


@pytest.mark.parametrize(
    "more", [{"read": ("a",)}, {"key_read": ("k",)}, {"key_write": ("k",)}, {"operator": True}]
)
async def test_without_encryption_a_token_may_write_readings_and_nothing_else(port, more, caplog):
    plain = LinePort(port.node, is_token_required=True, is_write_only=True)
    await plain.add_token("small", write=("a",))
    await plain.add_token("large", write=("a",), **more)
    assert (await plain.write("a x=1", authorization="Token small")).status_code == 204
    for _ in range(2):
        answer = await plain.write("a x=2", authorization="Token large")
        assert answer.status_code == 403
        assert answer.text.startswith(
            "authorization failed: this port is not encrypted: revoke this token, make one with --write only"
        )
    assert await port.node.readings("a", "x") == {NOW_NS: 1}
    [warning] = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    assert "revoke name-large" in warning


async def test_the_log_quotes_no_line_that_does_not_parse(port, caplog):
    assert (await port.write(b"wifi: hush")).status_code == 400
    assert "a line does not parse" in caplog.text
    assert "hush" not in caplog.text


@pytest.mark.parametrize(
    ("line", "quoted"),
    [
        ("bypass,sensor=keyboard value=1,5", "bypass,sensor=keyboard value=1,5"),
        ("user=me&Password=hush", "user=me&Password…"),
        ('{"apiKey": "hush"}', '{"apiKey":…'),
        ("mqtt_passwd hush", "mqtt_passwd…"),
        ("Authorization: Basic hush", "Authorization:…"),
    ],
)
async def test_arrivals_quote_a_line_that_does_not_parse_up_to_a_secret(port, line, quoted):
    assert (await port.write(line)).status_code == 400
    (refusal,) = port.node.arrivals.report().refusals
    assert refusal.detail.endswith(f"It reads “{quoted}”")


def test_input_that_was_left_out_is_logged_once_an_hour(caplog: pytest.LogCaptureFixture) -> None:
    left_out = LeftOut()
    for number in range(3):
        left_out.add("http", "text", 2, f'line {number}\n\x1b[31m"text"')
    assert left_out.counts == {("http", "text"): 6}
    [record] = caplog.records
    assert record.getMessage() == "not stored http.text=2 examples='line 0\\n\\x1b[31m\"text\"'"


async def test_every_database_that_a_client_asks_for_exists_on_a_port_without_queries(port):
    http = port.http
    created = {"results": [{"statement_id": 0}]}
    assert (await http.post("/query", data={"q": 'CREATE DATABASE "glances"'})).json() == created
    assert (await http.post("/query?q=create+database+x")).json() == created
    found = (await http.get("/query", params={"q": "SHOW DATABASES", "db": "glances"})).json()
    assert found["results"][0]["series"][0]["values"] == [["raftberry"], ["glances"]]
    found = (await http.get("/query", params={"q": "show databases;"})).json()
    assert found["results"][0]["series"][0]["values"] == [["raftberry"]]
    assert (await http.get("/query", params={"q": "DROP DATABASE x"})).status_code == 400


@pytest.mark.parametrize("lines", [b'a x=1,t="%b"', b"a x=1\n%b x=1", BOM_UTF8 + b"a x=1\n#%b"])
async def test_a_large_body_is_in_memory_once(port, lines):
    body = lines % (b"m" * 4_000_000)
    with traced_memory() as memory:
        await port.write(body)
    assert memory.peak_bytes < 1.5 * len(body)
    assert await port.node.readings("a", "x") == {NOW_NS: 1}


async def test_a_large_body_returns_the_free_heap_to_the_system(port):
    with patch("appliance.host.memory.give_back") as give_back:
        await port.write(b"#" * 1_000_000)
        assert not give_back.called
        await port.write(b"#" * 6_000_000)
        await until(lambda: give_back.called)


@pytest.mark.slow
async def test_short_bad_lines_take_no_more_memory_than_comments(port):
    async def peak_bytes(line, status):
        with traced_memory() as memory:
            assert (await port.write(line * 8_000)).status_code == status
        return memory.peak_bytes

    await port.write("x\na x=1")
    assert await peak_bytes(b"x\n", 400) < 1.2 * await peak_bytes(b"#\n", 204)
