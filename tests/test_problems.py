"""The table of problems has each code of the source and of the manual, and keeps the owner informed."""

import re

import msgspec
import pytest

from appliance.model import Role
from appliance.problems import PROBLEMS, Route, Severity
from appliance.replication.status import Problem
from tests.docs.pages import ROOT

WITHOUT_CLUSTER = {Role.FOUNDING.value, Role.JOINING.value, Role.REMOVED.value, Role.STARTING.value}


@pytest.mark.slow
def test_the_source_reports_exactly_the_codes_of_the_table():
    source = "".join(path.read_text("utf-8") for path in (ROOT / "appliance").rglob("*.py"))
    found = re.findall(r'\bProblem\(\s*"(\w+)"(?: if [\w.]+ else "(\w+)")?', source)
    assert {code for codes in found for code in codes if code} | WITHOUT_CLUSTER == set(PROBLEMS)


def test_the_dashboard_has_a_sentence_for_each_code():
    headlines = (ROOT / "appliance/web/static/cluster/headlines.js").read_text("utf-8")
    assert set(PROBLEMS) - set(re.findall(r'(?m)^  (\w+): "', headlines)) == set()


def test_the_manual_explains_exactly_the_codes_of_the_table():
    explanations = (ROOT / "docs/reference/problems.md").read_text("utf-8").partition("## Codes")[0]
    cells = re.findall(r"\| ((?:`\w+`(?:, )?)+): [^|]+ \|$", explanations, re.MULTILINE)
    assert set(re.findall(r"\w+", " ".join(cells))) == set(PROBLEMS)


def test_targets_are_notified_of_all_that_loses_readings_or_blinds_an_alarm_and_of_its_end():
    severe = {
        code for code, kind in PROBLEMS.items() if kind.severity in (Severity.OUTAGE, Severity.CRITICAL)
    }
    assert {code for code in severe if PROBLEMS[code].notify is None} == WITHOUT_CLUSTER
    for notify in filter(None, (kind.notify for kind in PROBLEMS.values())):
        assert bool(notify.ended) == (notify.route in (Route.NODE, Route.LEADER))


@pytest.mark.parametrize(
    ("sent", "severity"),
    [
        ('"code": "no_copy", "stops_writes": false', Severity.HINT),
        ('"code": "shared_address", "stops_writes": true', Severity.OUTAGE),
        ('"code": "added_tomorrow", "stops_writes": false', Severity.WARNING),
    ],
)
def test_the_problem_of_a_peer_of_another_version_gets_a_severity(sent, severity):
    assert msgspec.json.decode(f'{{{sent}, "text": "x", "node": "a"}}', type=Problem).severity is severity
