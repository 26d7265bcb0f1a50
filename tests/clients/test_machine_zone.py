"""The name of the machine's zone has the machine's offsets, whatever its files are called."""

import shutil
import time
import zoneinfo
from importlib import resources

import pytest

from raftberry_grpc import machine_zone as module
from raftberry_grpc.machine_zone import machine_zone

ZONES = resources.files("tzdata") / "zoneinfo"


@pytest.fixture
def zone_with():
    with pytest.MonkeyPatch.context() as patch:

        def find(variable):
            patch.setenv("TZ", variable)
            time.tzset()
            return machine_zone()

        module._zone_with_offsets.cache_clear()
        yield find
    time.tzset()


@pytest.mark.parametrize("name", ["Europe/Rome", "Europe/Vatican", "Asia/Kolkata", "UTC"])
def test_a_true_name_is_kept(zone_with, name):
    assert zone_with(name) == zone_with(f":{name}") == name


@pytest.mark.parametrize("name", ["Europe/Rome", "America/Chicago", "Asia/Kolkata", "Pacific/Auckland"])
@pytest.mark.parametrize("place", ["copy", "zoneinfo/Etc/UTC", "zoneinfo/Europe/Berlin"])
def test_a_file_that_is_copied_or_mounted_over_another_zone_gives_its_own(
    zone_with, monkeypatch, tmp_path, name, place
):
    monkeypatch.setattr(zoneinfo, "TZPATH", (str(tmp_path / "zoneinfo"),))
    file, link = tmp_path / place, tmp_path / "localtime"
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes((ZONES / name).read_bytes())
    link.symlink_to(file)
    assert zone_with(f":{link}") == name


def test_without_the_package_tzdata_a_replaced_utc_is_not_trusted(zone_with, monkeypatch, tmp_path):
    folder = shutil.copytree(ZONES, tmp_path / "zoneinfo")
    shutil.copy(ZONES / "Europe/Rome", folder / "Etc/UTC")
    monkeypatch.setattr(zoneinfo, "TZPATH", (str(folder),))
    monkeypatch.setattr(module, "find_spec", lambda _: None)
    assert zone_with(f":{folder}/Etc/UTC") == "Europe/Rome"


def test_a_rule_gives_a_zone_that_follows_it_now(zone_with):
    times = range(1_700_000_000, 1_760_000_000, 3_600)
    name = zone_with("EET-2EEST,M3.5.0/3,M10.5.0/4")
    offsets = [time.localtime(one).tm_gmtoff for one in times]
    assert zone_with(name) == name
    assert [time.localtime(one).tm_gmtoff for one in times] == offsets


@pytest.mark.parametrize("rule", ["ODD-1:17", "CET-1CEST,M5.1.0,M8.1.0"])
def test_offsets_that_no_zone_has_give_no_name(zone_with, rule):
    assert zone_with(rule) == ""
