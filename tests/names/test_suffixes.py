"""Names that have no `@`, several, or one at an end. `apply` depends on how they are taken apart."""

from __future__ import annotations

import pytest

from appliance.names import suffixes
from appliance.names.roll_ups import glob_applies_to
from appliance.names.twins import original_of
from appliance.tsdb.encoding.series_keys import is_roll_up_key, key_of, may_be_roll_up_key, text_key


@pytest.mark.parametrize(
    ("name", "base", "suffix", "first_part"),
    [
        ("power@1h.max", "power", "1h.max", "power"),
        ("a@b@1h.max", "a@b", "1h.max", "a"),
        ("@1h.max", "", "1h.max", ""),
        ("power@", "power", "", "power"),
    ],
)
def test_the_suffix_follows_the_last_at_sign(name, base, suffix, first_part):
    assert suffixes.has_suffix(name)
    assert suffixes.split_suffix(name) == (base, suffix)
    assert suffixes.base_of(name) == base
    assert suffixes.with_suffix(base, suffix) == name
    assert suffixes.without_suffixes(name) == first_part
    assert suffixes.group_by_base_metric([("s", name)]) == {("s", base): [("s", name)]}
    assert list(suffixes.encoded_suffixes([name.encode()])) == [f"@{suffix}".encode()]


def test_a_name_without_a_suffix_has_no_base():
    assert not suffixes.has_suffix("power")
    assert suffixes.base_of("power") == ""
    assert suffixes.without_suffixes("power") == "power"
    assert suffixes.group_by_base_metric([("s@db:b", "power")]) == {}
    assert suffixes.select_with_suffix([b"power", b"a@b"]) == [b"a@b"]


@pytest.mark.parametrize(
    ("sensor", "with_devices", "without_devices"),
    [
        ("a@db:b", "a", "a"),
        ("a@id:b", "a", "a@id:b"),
        ("a@id:b@site:c", "a@id:b", "a@id:b"),
        ("@db:b", "@db:b", "@db:b"),
        ("db:b", "db:b", "db:b"),
        ("anna@home", "anna@home", "anna@home"),
    ],
)
def test_only_a_known_suffix_after_a_sensor_makes_a_twin(sensor, with_devices, without_devices):
    assert original_of(sensor) == with_devices
    assert original_of(sensor, with_devices=False) == without_devices


def test_a_glob_applies_to_roll_ups_only_if_it_has_a_suffix():
    assert not glob_applies_to("*", "power@1h.max")
    assert glob_applies_to("*@*", "power@1h.max")
    assert glob_applies_to("*", "power@home")


def test_neither_a_text_nor_a_twin_is_a_roll_up():
    roll_up, twin = key_of("s", "power@1h.max"), key_of("s@1h.max", "power")
    assert is_roll_up_key(roll_up)
    assert not may_be_roll_up_key(text_key(roll_up))
    assert not is_roll_up_key(text_key(roll_up))
    assert may_be_roll_up_key(twin)
    assert not is_roll_up_key(twin)
