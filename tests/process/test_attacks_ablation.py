"""An attack succeeds once its defence is left out: its own test fails at the check that is named here.

Most cases run against three nodes. The first, which is attacked, is restarted as support/weakened.py. A test that fails
at another line proves nothing. `script/check long` runs these.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from typing import Any, TypeVar
from unittest import mock

import pytest
from msgspec import Struct
from msgspec.structs import replace

from appliance.api.server import HANDSHAKE_TIMEOUT_MS
from appliance.tools.calls import joining
from raftberry.internal.v1 import peer_pb2
from raftberry.v1 import join_pb2
from raftberry_grpc import authority
from tests.process import test_attacks as attacks
from tests.process import test_attacks_lanes as lanes
from tests.process.support import weakened
from tests.process.support.nodes import READY_TIMEOUT_S, Cluster, Node, Program, wait_for
from tests.simulation.mutation import Patch

pytestmark = pytest.mark.long

WAIT_S = 7.0
"""How long to wait for an event that only the defence brings about. With the defence, it happens within 5 s."""
HANDSHAKE_WAIT_S = HANDSHAKE_TIMEOUT_MS / 1_000 + 2

_numbers = count()

Value = TypeVar("Value")


class Case(Struct, frozen=True):
    """An attack and the defence to leave out.

    `seen` is a part of the statement of the attack's test that has to fail. `own_nodes` is the number of weakened
    nodes in a cluster of their own; 0 uses the shared one.
    """

    attack: Callable[..., None]
    ablate: Callable[[Patch], None]
    seen: str
    own_nodes: int = 0

    @property
    def name(self) -> str:
        return f"{self.attack.__name__.removeprefix('test_')}-{self.ablate.__name__}"


def trust_every_fingerprint(patch: Patch) -> None:
    """Let the client accept any CA that it is shown."""

    fetch = authority.fetch_authority
    patch.setattr(attacks, "fetch_authority", lambda address, _fingerprint: fetch(address, mock.ANY))


def trust_every_certificate(patch: Patch) -> None:
    """Let the client accept any certificate as one of the CA."""
    join = joining.join

    def join_anybody(address: str, _pem: bytes, request: join_pb2.JoinRequest) -> join_pb2.JoinResponse:
        return join(address, authority._fetch_server_certificate(address).encode(), request)

    patch.setattr(joining, "join", join_anybody)


PORT_CASES = (
    Case(
        attacks.test_the_peer_port_answers_nothing_without_a_certificate,
        weakened.ask_peers_for_no_certificate,
        "assert authority_code(",
    ),
    Case(
        attacks.test_a_certificate_of_another_ca_is_refused,
        weakened.ask_peers_for_no_certificate,
        "assert authority_code(",
    ),
    Case(
        attacks.test_an_expired_certificate_is_refused,
        weakened.ask_peers_for_no_certificate,
        "assert authority_code(",
    ),
    Case(
        lanes.test_a_removed_member_is_refused_and_gets_no_ca_key,
        weakened.accept_removed_members,
        "assert refusal.reason in",
    ),
    Case(
        lanes.test_a_removed_member_is_refused_and_gets_no_ca_key,
        weakened.give_removed_members_the_ca_key,
        "assert denied is",
    ),
    Case(
        attacks.test_tls_below_1_3_is_refused_on_both_ports, weakened.speak_tls_1_2, "assert not is_refused"
    ),
    Case(
        attacks.test_a_pickle_on_the_peer_port_is_never_loaded,
        weakened.unpickle_messages,
        "assert not marker.exists()",
    ),
    Case(
        attacks.test_a_stolen_token_stops_working_when_it_is_revoked,
        weakened.remember_tokens_forever,
        "the revocation on",
    ),
    Case(
        attacks.test_a_token_does_nothing_outside_its_scope,
        weakened.let_any_token_write_all,
        "assert write_with(",
    ),
    Case(
        attacks.test_a_token_does_nothing_outside_its_scope,
        weakened.let_any_token_operate,
        "assert {code_of(call)",
        own_nodes=1,
    ),
    Case(
        attacks.test_a_replayed_or_changed_join_is_refused_by_every_node,
        weakened.believe_every_claim,
        'match="proof"',
    ),
    Case(
        attacks.test_a_replayed_or_changed_join_is_refused_by_every_node,
        weakened.let_invites_be_used_forever,
        'match="used up"',
        own_nodes=2,
    ),
    Case(
        attacks.test_thousands_of_idle_connections_are_closed_and_delay_no_write,
        weakened.wait_for_handshakes,
        "idle connections to be closed",
    ),
    Case(
        attacks.test_connections_that_send_single_bytes_are_closed,
        weakened.wait_for_handshakes,
        "slow connections to be closed",
    ),
    Case(
        attacks.test_a_message_of_100_mb_is_refused_and_is_not_read_without_a_token,
        weakened.take_messages_of_any_size,
        "assert with_token is",
    ),
    Case(
        attacks.test_a_message_of_100_mb_is_refused_and_is_not_read_without_a_token,
        weakened.read_before_refusing,
        "assert (without, small) ==",
    ),
    Case(
        attacks.test_garbage_on_a_port_ends_only_that_connection,
        weakened.fail_on_garbage,
        'assert " ERROR " not in said',
    ),
    Case(
        attacks.test_only_the_owner_can_read_the_keys_of_a_node,
        weakened.show_files_to_all,
        "assert {file.stat()",
        own_nodes=1,
    ),
    Case(
        attacks.test_only_the_owner_can_read_the_keys_of_a_node,
        weakened.open_the_socket_to_all,
        "assert Path(node.socket",
    ),
)
LANE_CASES = (
    Case(
        lanes.test_a_lane_answers_nothing_without_a_certificate,
        weakened.ask_peers_for_no_certificate,
        "assert not said",
    ),
    Case(
        lanes.test_a_certificate_of_another_ca_opens_no_lane,
        weakened.ask_peers_for_no_certificate,
        "assert not answers(",
    ),
    Case(
        lanes.test_an_expired_certificate_opens_no_lane,
        weakened.ask_peers_for_no_certificate,
        "assert not answers(",
    ),
    Case(
        lanes.test_a_clients_certificate_opens_no_lane,
        weakened.skip_the_check_of_peer_identity,
        "assert is_refused(",
    ),
    Case(
        lanes.test_a_member_opens_no_lane_in_the_name_of_another,
        weakened.skip_the_check_of_peer_identity,
        "assert is_refused(",
    ),
    Case(lanes.test_tls_below_1_3_opens_no_lane, weakened.take_lanes_over_tls_1_2, "assert not answers("),
    Case(
        lanes.test_a_pickle_in_a_lane_is_never_loaded,
        weakened.unpickle_frames,
        "assert not marker.exists()",
    ),
    Case(
        lanes.test_lanes_that_send_single_bytes_are_closed,
        weakened.wait_for_handshakes,
        "slow lanes to be closed",
    ),
)
CASES = (*PORT_CASES, *LANE_CASES)

CLIENT_CASES = (
    Case(
        attacks.test_the_fingerprint_exposes_a_man_in_the_middle,
        trust_every_fingerprint,
        "assert authority_pem == real_pem",
    ),
    Case(
        attacks.test_the_fingerprint_exposes_a_man_in_the_middle,
        trust_every_certificate,
        "with pytest.raises(RaftberryError)",
    ),
)


@pytest.fixture(scope="module")
def three(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("weakened"), secured=True) as cluster:
        cluster.form()
        yield cluster


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_an_attack_succeeds_without_its_defence(
    case: Case, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    if case.own_nodes:
        with Cluster(tmp_path / "own", size=case.own_nodes, secured=True, program=without(case)) as cluster:
            cluster.form()
            expect_success(case, cluster, monkeypatch, tmp_path)
        return
    cluster = request.getfixturevalue("three")
    restart(cluster.nodes[0], without(case))
    expect_success(case, cluster, monkeypatch, tmp_path)


@pytest.mark.parametrize("case", CLIENT_CASES, ids=lambda case: case.name)
def test_a_man_in_the_middle_succeeds_if_the_client_checks_nothing(
    case: Case, three: Cluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    case.ablate(monkeypatch)
    expect_success(case, three, monkeypatch, tmp_path)


def without(case: Case) -> Program:
    # A fork has imported everything before the patch, which is too late for some, such as gRPC's ciphers.
    return replace(Program.variant("weakened", case.ablate.__name__), may_fork=False)


def restart(node: Node, program: Program) -> None:
    # An earlier attack may have ended the process.
    node.kill()
    node.program = program
    node.serve()


def expect_success(case: Case, cluster: Cluster, patch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Run the attack's test and assert that it fails at the statement that the case names."""
    patch.setattr(attacks, "wait_for", short_wait_for(case))
    patch.setattr(lanes, "hello_of", harmless(lanes.hello_of))
    patch.setattr(attacks, "CONNECTIONS", 100)
    given = {
        "cluster": cluster,
        "meanwhile": Nobody(),
        "tmp_path": tmp_path,
        "writer_token": cluster.nodes[0].token(f"writer-{next(_numbers)}", "--write", "meanwhile/*"),
    }
    wanted = inspect.signature(case.attack).parameters
    with pytest.raises((AssertionError, pytest.fail.Exception)) as failed:
        case.attack(**{name: given[name] for name in wanted})
    frame = next(one for one in failed.traceback if one.name == case.attack.__name__)
    assert case.seen in str(frame.statement), failed.getrepr()


class Nobody:
    """Stands in for the writers, where it does not matter whether other clients are served."""

    def await_more(self, what: str) -> None: ...


def short_wait_for(case: Case) -> Callable[..., Any]:
    wait_s = HANDSHAKE_WAIT_S if "connections to be closed" in case.seen else WAIT_S

    def wait(what: str, probe: Callable[[], Value | None], *, timeout_s: float = READY_TIMEOUT_S) -> Value:
        return wait_for(what, probe, timeout_s=wait_s if case.seen in what else timeout_s)

    return wait


def harmless(hello_of: Callable[..., bytes]) -> Callable[..., bytes]:
    """Return hello_of with a boot count of 0. With a higher one, a weakened node would shut the real member out."""

    def make(*arguments: object) -> bytes:
        frame = peer_pb2.Frame.FromString(hello_of(*arguments))
        frame.boot_count = frame.high_index = 0
        return frame.SerializeToString()

    return make
