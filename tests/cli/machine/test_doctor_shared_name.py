"""The finding of doctor about the name that all nodes share."""

from __future__ import annotations

from pathlib import Path

import pytest

from appliance.cli.machine import doctor
from appliance.config.load import load
from appliance.host.checkup import Finding, Harm


def findings(
    monkeypatch: pytest.MonkeyPatch, answer: list[str] | OSError, *, name: str = "attic"
) -> list[Finding]:
    async def find(*asked: str) -> list[str]:
        assert asked == ("attic", "0a", "192.0.2.1")
        if isinstance(answer, OSError):
            raise answer
        return answer

    monkeypatch.setattr(doctor, "find_foreign", find)
    monkeypatch.setattr(doctor, "primary_address", lambda: "192.0.2.1")
    config = load(path=Path("/dev/null"), environment={}, flags={"node.shared_name": name})
    return list(doctor.check_shared_name(config, "0a"))


def test_another_cluster_of_that_name_is_reported_with_its_address(monkeypatch: pytest.MonkeyPatch) -> None:
    (finding,) = findings(monkeypatch, ["192.0.2.7"])
    assert finding.harm is Harm.SLOWS
    assert "attic.local also leads to 192.0.2.7" in finding.found
    assert "node.shared_name" in finding.advice


def test_a_name_used_by_one_cluster_is_fine(monkeypatch: pytest.MonkeyPatch) -> None:
    assert [finding.harm for finding in findings(monkeypatch, [])] == [Harm.NONE]


def test_a_closed_port_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    (finding,) = findings(monkeypatch, OSError("Address already in use"))
    assert "Address already in use" in finding.found
    assert "5353" in finding.advice


def test_without_a_name_no_query_is_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    assert findings(monkeypatch, ["192.0.2.7"], name="") == []
