"""`doctor` rates a node's problems by their severity."""

from types import SimpleNamespace

from appliance.cli.machine import doctor
from appliance.host.checkup import Harm
from raftberry.v1 import cluster_pb2


def test_a_severe_problem_is_urgent_and_leaves_the_exit_status_alone():
    severities = ["outage", "critical", "warning"]
    status = cluster_pb2.GetStatusResponse(
        has_quorum=True, alarms=severities, problems=[{"severity": one, "text": one} for one in severities]
    )
    findings = doctor._check_node(SimpleNamespace(call=lambda *_, **__: status))
    assert [one.harm for one in findings if one.what == "alarm"] == [Harm.URGENT, Harm.URGENT, Harm.SLOWS]
    assert Harm.STOPS < Harm.URGENT
