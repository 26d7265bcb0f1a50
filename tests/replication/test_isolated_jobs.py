"""A bug in a job that only reads the state is a problem, and the node goes on."""

from unittest.mock import patch

import pytest

from appliance.errors import CorruptData, Fatal
from appliance.names.policies import Policy, RollUp
from appliance.replication.isolated_jobs import RETRY_NS, SHOWN_NS
from appliance.state.operations import put_key, verify_state
from appliance.times.nanoseconds import DAY_NS, HOUR_NS
from tests.replication.retention.houses import count, house, run
from tests.replication.retention.writing import alarms_of, submit

pytestmark = pytest.mark.slow

EXPIRY = "appliance.state.StateMachine.next_expiry_elapsed_ns"


def isolate(made):
    """Let the leader go on after an error, as a real node does. Return the names of the jobs that it logs."""
    logged = []
    made.leader.core.isolated_jobs._on_failed = lambda name, _: logged.append(name)
    return logged


def is_shown(made):
    return bool(alarms_of(made.leader, "has failed with KeyError"))


def test_a_failed_job_pauses_and_is_retried_while_writes_go_on():
    with house() as made:
        logged = isolate(made)
        with patch(EXPIRY, side_effect=KeyError) as bug:
            for key in "abc":
                submit(made, made.leader, put_key(key, b"", ttl_seconds=1))
            made.run_for(RETRY_NS // 1_000_000 + 1_000)
        assert (bug.call_count, logged, made.leader.core.state.key_count) == (2, ["expiry of keys"], 3)
        made.run_for(RETRY_NS // 1_000_000)
        assert made.leader.core.state.key_count == 0
        assert is_shown(made)


@pytest.mark.parametrize("broken", ["prepare", "compute", "compare"])
def test_retention_drops_nothing_while_its_roll_ups_fail(broken):
    with house(policy=Policy("*", "*", 2 * DAY_NS, (RollUp(HOUR_NS, 0),))) as made:
        isolate(made)
        with patch(f"appliance.replication.retention.keeper.{broken}", side_effect=KeyError):
            for _ in range(3):
                run(made)
        assert (is_shown(made), count(made)) == (True, 5)
        for _ in range(3):
            run(made, SHOWN_NS)
        assert (is_shown(made), count(made)) == (False, 2)


def test_a_failed_hash_does_not_block_the_next():
    with house() as made:
        isolate(made)
        with patch("appliance.state.digest.PreparedHash.run", side_effect=[KeyError, bytes(32)]) as hashing:
            for _ in range(2):
                submit(made, made.leader, verify_state())
        assert (is_shown(made), hashing.call_count) == (True, 2)


@pytest.mark.parametrize(
    ("broken", "error"),
    [(EXPIRY, CorruptData("a record", "damaged")), ("appliance.consensus.Engine.propose", KeyError)],
)
def test_an_error_of_storage_or_consensus_is_not_isolated(broken, error):
    with house() as made:
        isolate(made)
        submit(made, made.leader, put_key("k", b"", ttl_seconds=1))
        with patch(broken, side_effect=error), pytest.raises(Fatal):
            made.run_for(2_000)
