"""The spool of a program that names none."""

import os
import re
import subprocess
import sys

import pytest

import raftberry_client as base
from appliance import errors
from raftberry_grpc import Client, endpoints
from raftberry_grpc.spools import marked_as_dev_cluster
from tests.clients.fake_node import fake_node
from tests.process.support.nodes import ROOT, free_address, wait_for

T = 1_700_000_040 * 10**9
LONG_S = 120
NOWHERE = "unix:/dev/null/raftberry.sock"
TOKEN, OTHER_TOKEN = (f"rbt1_{'A' * 63}{last}" for last in "BC")


def leave_in_outage(node, *addresses, time_ns=T, **options):
    client = Client(addresses or node.address, **options)
    # The lock keeps the sender from the node until its time is up.
    with client._outbox.backlog.changed:
        client.write("pump", {"bar": 1}, time_ns)
        client.close(0)
    return client


def stored_after_flush(node, *addresses, **options):
    with Client(addresses or node.address, **options) as client:
        assert client.flush(LONG_S)
    return sum(map(len, node.series.values()))


def test_nothing_is_created_while_no_reading_waits(node, state_directory, monkeypatch):
    monkeypatch.setattr(base, "SPOOL_AFTER_S", LONG_S)
    with Client(node.address) as client, fake_node() as web, base.Writer(web.address) as writer:
        client.write("pump", {"bar": 1})
        writer.write("pump", bar=1)
        assert client.flush(LONG_S)
        assert writer.flush(LONG_S)
    assert not state_directory.exists()


def test_the_next_run_sends_what_waited_also_with_a_new_token(node, state_directory):
    assert leave_in_outage(node, token=TOKEN).undelivered == 0
    (file,) = state_directory.rglob("*.db")
    assert (file.stat().st_mode & 0o777, file.parent.stat().st_mode & 0o777) == (0o600, 0o700)
    assert stored_after_flush(node) == 1


def test_a_file_keeps_the_name_by_which_later_releases_find_it(node, state_directory, monkeypatch):
    monkeypatch.setattr(base, "_PROGRAM", "/opt/pump.py")
    leave_in_outage(node, "PI-1.invalid", "[::1]:7450")
    assert list(state_directory.glob("raftberry-spool/pump.py-b64cd002/spool-1952c2dc.7b7a2139-*.db"))
    leave_in_outage(node, "PI-1.invalid", token=TOKEN)
    assert list(state_directory.rglob("spool-????????-????????????.152e8586.db"))


def test_the_next_writer_sends_what_waited():
    with fake_node() as web:
        web.status = 503
        with base.Writer(web.address) as writer:
            writer.write("pump", bar=1)
            writer.close(0)
        web.status = 204
        with base.Writer(web.address) as writer:
            writer.write("pump", bar=2)
            assert writer.flush(LONG_S)
    assert len(web.lines) == 2


def test_a_spool_follows_any_of_its_addresses_and_no_other(node):
    leave_in_outage(node, NOWHERE)
    leave_in_outage(node, NOWHERE + "2", NOWHERE + "3", time_ns=T + 1)
    assert stored_after_flush(node) == 0
    assert stored_after_flush(node, node.address, NOWHERE, NOWHERE + "3") == 2


@pytest.mark.parametrize("first", [Client, base.Writer])
def test_a_spool_follows_its_token_to_a_new_address_and_keeps_only_its_hash(node, state_directory, first):
    with first(free_address(), TOKEN) as old:
        old.write("pump", {"bar": 1})
        old.close(0)
    (file,) = state_directory.rglob("*.db")
    assert TOKEN[5:].encode() not in bytes(file) + file.read_bytes()
    assert stored_after_flush(node, token=OTHER_TOKEN) == 0
    assert stored_after_flush(node, token=TOKEN) == 1


@pytest.mark.parametrize(("before", "after"), [("", ""), (TOKEN, OTHER_TOKEN)])
def test_a_spool_that_fits_no_address_and_no_token_is_named_at_each_start_with_the_way(
    node, caplog, before, after
):
    leave_in_outage(node, NOWHERE, token=before)
    for make in (Client, base.Writer):
        caplog.clear()
        make(node.address, after).close(0)
        (path,) = re.findall(r"WARNING .* 1 reading waits .* spool='(.*)'", caplog.text)
    assert stored_after_flush(node, token=after, spool=path) == 1
    caplog.clear()
    Client(node.address, after).close(0)
    assert "spool" not in caplog.text


def test_the_file_of_a_release_is_sent_by_its_address_whatever_the_token(node, state_directory):
    leave_in_outage(node, NOWHERE, token=TOKEN)
    (file,) = state_directory.rglob("*.db")
    file.rename(file.with_name(file.name.rsplit(".", 2)[0] + ".db"))
    assert stored_after_flush(node, node.address, NOWHERE, token=TOKEN) == 1


def test_the_name_of_a_file_with_many_addresses_leaves_room_for_that_of_a_damaged_one():
    folder = base.DefaultFolder([f"pi-{number}" for number in range(30)], TOKEN, bool)
    assert folder.may_write(folder.new_file())
    assert len(f"{os.path.basename(folder.new_file())}.damaged-{T}") <= 255


def test_another_program_has_another_spool(node, monkeypatch):
    with monkeypatch.context() as other:
        other.setattr(base, "_PROGRAM", "/elsewhere/" + os.path.basename(base._PROGRAM))
        leave_in_outage(node)
    assert stored_after_flush(node) == 0


def test_runs_in_an_outage_add_to_two_files(node, state_directory):
    for run in range(6):
        with Client(NOWHERE) as client:
            client.write("pump", {"bar": 1}, T + run)
            wait_for("the first attempt", lambda: client.last_error)
            client.close(0)
    assert len(list(state_directory.rglob("*.db"))) <= 2
    assert stored_after_flush(node, node.address, NOWHERE) == 6


def test_clients_side_by_side_lose_nothing(node):
    clients = [Client(NOWHERE) for _ in range(3)]
    for number, client in enumerate(clients):
        client.write("pump", {"bar": 1}, T + number)
        client._outbox.backlog.spool_all()
    for client in clients:
        client.close(0)
    assert stored_after_flush(node, node.address, NOWHERE) == 3


def test_a_client_that_only_reads_leaves_the_spool_alone(node):
    leave_in_outage(node, NOWHERE)
    with Client([node.address, NOWHERE]) as client:
        assert client.latest() == []
        client.close(LONG_S)
    assert "Write" not in node.calls
    assert stored_after_flush(node, node.address, NOWHERE) == 1


def test_none_keeps_readings_in_memory(node, state_directory):
    assert leave_in_outage(node, spool=None).undelivered == 1
    assert not state_directory.exists()


def test_the_port_and_the_socket_of_this_machines_node_share_a_spool(node, monkeypatch, tmp_path):
    monkeypatch.delenv("RAFTBERRY_ENDPOINTS", raising=False)
    monkeypatch.setattr(endpoints, "DEFAULT_ENDPOINT", node.address)
    monkeypatch.setattr(endpoints, "LOCAL_SOCKET", tmp_path / "socket")
    endpoints.LOCAL_SOCKET.touch()
    with Client() as client:
        client.write("pump", {"bar": 1})
        client.close(0)
    assert stored_after_flush(node, node.address.replace("127.0.0.1", "localhost")) == 1


def test_a_dev_cluster_and_a_real_node_at_one_address_get_only_their_own_readings(node):
    leave_in_outage(node, NOWHERE, node.address)
    with marked_as_dev_cluster([node.address]):
        assert stored_after_flush(node) == 0
        leave_in_outage(node, time_ns=T + 1)
    stored_after_flush(node)
    assert list(node.series["pump", "bar"]) == [T]


def test_a_running_client_keeps_its_spool_from_a_dev_cluster(node):
    leave_in_outage(node, NOWHERE)
    with Client([node.address, NOWHERE]) as client:
        with marked_as_dev_cluster([node.address]):
            client.write("pump", {"bar": 1}, T + 1)
            assert "trial" in str(wait_for("the refusal", lambda: client._outbox.delivery.failure))
            assert node.series == {}
        assert client.flush(LONG_S)
    assert len(node.series["pump", "bar"]) == 2


def test_a_client_without_a_backlog_joins_a_dev_cluster_and_stays_with_it(node, monkeypatch):
    monkeypatch.setattr(base, "SPOOL_AFTER_S", LONG_S)
    with Client(node.address, flush_interval_s=0) as client:
        with marked_as_dev_cluster([node.address]):
            client.write("pump", {"bar": 1}, T)
            assert client.flush(LONG_S)
        client.write("pump", {"bar": 1}, T + 1)
        assert "trial cluster has ended" in str(wait_for("the refusal", lambda: client.last_error))
        client.close(0)
    assert stored_after_flush(node) == 1


def test_without_a_writable_directory_readings_wait_in_memory(node, monkeypatch, caplog):
    monkeypatch.setenv("STATE_DIRECTORY", "/dev/null/state")
    monkeypatch.setattr(base, "SPOOL_AFTER_S", 0)
    monkeypatch.setattr(base, "RETRY_DELAY_MAX_S", LONG_S)
    node.answers["Write"] = errors.Unauthenticated("revoked")
    with Client(node.address) as client:
        assert (client.last_error, caplog.text) == (None, "")
        client.write("pump", {"bar": 1})
        wait_for("the warning", lambda: "wait in memory" in caplog.text)
        node.answers.clear()
        assert client.flush(LONG_S)
        assert client.last_error is None


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"STATE_DIRECTORY": "/a:/b", "XDG_STATE_HOME": "/c"}, "/a"),
        ({"STATE_DIRECTORY": "", "XDG_STATE_HOME": "/c"}, "/c"),
        ({"STATE_DIRECTORY": "", "XDG_STATE_HOME": "c", "HOME": "/d"}, "/d/.local/state"),
    ],
)
def test_the_state_directory_is_systemds_or_the_users(monkeypatch, settings, expected):
    for name, value in settings.items():
        monkeypatch.setenv(name, value)
    assert base._state_directory() == expected


@pytest.mark.parametrize(("before", "after"), [(None, 0o600), (0o644, 0o600), (0o660, 0o660)])
@pytest.mark.parametrize("make", [Client, base.Writer])
def test_a_named_spool_is_private_unless_its_owner_has_shared_it(tmp_path, make, before, after):
    path = tmp_path / "spool.db"
    if before:
        path.touch()
        path.chmod(before)
    make(free_address(), spool=path).close(0)
    assert path.stat().st_mode & 0o777 == after


@pytest.mark.slow
@pytest.mark.parametrize("as_file", [True, False])
def test_the_workers_of_a_program_leave_their_readings_to_its_next_run(tmp_path, as_file):
    program = """if True:
        import multiprocessing, sys, raftberry_client
        writer = raftberry_client.Writer(sys.argv[1])

        def work(name):
            writer.write(name, bar=1)
            writer.close(0)

        if __name__ == "__main__":
            for method in sys.argv[2:]:
                worker = multiprocessing.get_context(method).Process(target=work, args=[method])
                worker.start()
                worker.join()
            assert sys.argv[2:] or writer.flush(120)
    """
    (tmp_path / "sensor.py").write_text(program)
    command = [sys.executable, *([tmp_path / "sensor.py"] if as_file else ["-c", program])]
    methods = ["fork", "spawn"] if as_file else ["fork"]
    environment = os.environ | {"PYTHONPATH": str(ROOT / "clients/python")}
    with fake_node() as web:
        web.status = 503
        subprocess.run([*command, web.address, *methods], env=environment, cwd=tmp_path, check=True)
        web.status = 204
        subprocess.run([*command, web.address], env=environment, cwd="/", check=True)
    assert len(web.lines) == len(methods)
