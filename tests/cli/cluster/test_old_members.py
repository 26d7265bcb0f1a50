"""What a superseding restore on the member `a` says about the others."""

from __future__ import annotations

import pytest

from appliance.cli.cluster.old_members import sort_members, superseding_notes
from appliance.peers.founding import FounderResponse
from appliance.storage.identity import Identity
from tests.cli.cluster.superseded import members

STOPS = "the restored node will stop it: b will stand by permanently"
GOES_ON = "b, c will continue as a second cluster"
REST_STOPS = "what still runs of that cluster: b will stand by"
SILENT = "not found running"
MAY_GO_ON = "unless it has run for a minute"


@pytest.mark.parametrize(
    ("stored", "present", "running", "expected"),
    [
        ("aB", "aB", "b", {STOPS}),
        ("aB", "aB", "", {SILENT}),
        ("Ab", "Ab", "b", {REST_STOPS}),
        ("AB", "AB", "b", {REST_STOPS}),
        ("ABC", "ABC", "bc", {GOES_ON}),
        ("ABC", "ABC", "b", {REST_STOPS, SILENT, MAY_GO_ON}),
        ("ABC", "ABC", "", {SILENT, MAY_GO_ON}),
        ("aB", "aBC", "bc", {GOES_ON}),
        ("ABC", "aB", "b", {STOPS}),
    ],
)
def test_the_notes_name_exactly_what_will_stop(stored, present, running, expected):
    own = Identity(ord("a"), "a", "m", 7, (), members(stored))
    answers = [
        FounderResponse(name, ord(name), (), 7, members=members(present), version=2) for name in running
    ]
    said = " ".join(superseding_notes(own, sort_members(own, answers)))
    assert {words for words in (STOPS, GOES_ON, REST_STOPS, SILENT, MAY_GO_ON) if words in said} == expected
