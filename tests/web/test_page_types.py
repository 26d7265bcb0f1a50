"""The pages' types say what the JSON of a record or of a protobuf message holds."""

from __future__ import annotations

import runpy
from pathlib import Path
from typing import Any

import pytest
from msgspec import defstruct

from appliance.web.views.home import HomeRow

pytestmark = pytest.mark.slow

GENERATOR = runpy.run_path(str(Path(__file__).resolve().parents[2] / "packaging" / "page_types.py"))


@pytest.mark.parametrize(
    ("interface", "member"),
    [
        ("Routes", '"/api/v1/session": SessionAnswer;'),
        ("HomeRow", "class: string;"),
        ("HomeRow", "value?: number | string;"),
        ("HomeRow", "words: [string, string] | null;"),
        ("ChartAnswer", "mean?: (number | null)[];"),
        ("Methods", "response: Proto.ListSeriesResponse[] };"),
        ("GetAddressResponse", "epoch: string;"),
        ("SetAddressResponse", "state?: Proto.GetAddressResponse;"),
        ("MuteAlarmRequest", "for_nano?: string | number;"),
    ],
)
def test_a_member_has_the_name_and_the_type_of_its_json(types: str, interface: str, member: str) -> None:
    assert member in types.partition(f"interface {interface} {{")[2].partition("export ")[0]


@pytest.fixture(scope="module")
def types() -> str:
    return GENERATOR["page_types"]()


@pytest.mark.parametrize("hint", [dict[str, Any], list, HomeRow | defstruct("HomeRow", [])])
def test_an_unknown_type_or_two_records_of_one_name_are_refused(hint: object) -> None:
    records = GENERATOR["Records"](GENERATOR["Messages"](is_input=False))
    with pytest.raises(TypeError, match=r"has no type in TypeScript|have one name"):
        records.type_of(hint)
