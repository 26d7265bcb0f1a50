"""The unit of each column: in its header, in a row below the names, or in a column of units."""

from __future__ import annotations

from pathlib import Path

import pytest

from appliance.tools.importer.summary import describe_file
from tests.tools.importer.table.reading import TEN, read_with_report
from tests.tools.importer.units import units


@pytest.mark.parametrize(
    ("header", "cells", "expected"),
    [
        ("Out (°C),Usage,Unit,Cost (€)", "1,2,kWh,3", {"Out": "°C", "Usage": "kWh", "Cost": "€"}),
        ("Usage,Units,Cost", "1,kWh,2", {"Usage": "kWh", "Cost": ""}),
        ("t,unit,h,unit", "1,°C,2,%", {"t": "°C", "h": "%"}),
        ("unit,t,unit,h", "°C,1,%,2", {"t": "°C", "h": "%"}),
        ("low,high,unit", "1,2,°C", {"low": "°C", "high": "°C"}),
        ("t1,t2,unit", "1,2,°C", {"t1": "°C", "t2": "°C"}),
        ("Indoor,Outdoor,Unit", "1,2,°C", {"Indoor": "°C", "Outdoor": "°C"}),
        ("Temp,Dew point,Unit", "1,2,°C", {"Temp": "°C", "Dew point": "°C"}),
        ("Unit,In temp,Out temp", "°C,1,2", {"In temp": "°C", "Out temp": "°C"}),
        ("value,unit,max,rssi", "1,W,2,3", {"value": "W", "max": "W", "rssi": ""}),
        ("Usage,Cost,Units", "1,2,kWh", {"Usage": "", "Cost": ""}),
        ("Menge,Betrag,Einheit", "1,2,kWh", {"Menge": "", "Betrag": ""}),
        ("Air,Humidity,Unit", "1,2,°C", {"Air": "", "Humidity": ""}),
        ("Stage,Unit", "1,2", {"Stage": ""}),
        ("Menge,Einheit,Preis,Einheit", "1,Wh,2,Euro", {"Menge": "Wh", "Preis": ""}),
        ("Piste,Yksikkö,Määrä", "123456789012345678,kWh,1", {"Piste": "", "Määrä": "kWh"}),
        ("Unité,Valeur,Nature", "W,1,B", {"Valeur": "W"}),
        ("Wind,From", "1,W", {"Wind": ""}),
        ("parameter,value", "lux,1", {"lux": ""}),
        ("rssi,unit,value,battery", "1,°C,2,3", {"rssi": "", "value": "°C", "battery": ""}),
    ],
)
def test_a_column_of_units_belongs_to_the_readings_beside_it(
    tmp_path: Path, header: str, cells: str, expected: dict[str, str]
) -> None:
    assert units(tmp_path, f"time,{header}", cells) == expected


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        ("I (A),I (B),I (C)", {"I (A)": "", "I (B)": "", "I (C)": ""}),
        ("I [U],I [V],I [W]", {"I (U)": "", "I (V)": "", "I (W)": ""}),
        ("Energy Wh (B),Voltage (A),Noise dB(A)", {"Energy Wh (B)": "", "Voltage (A)": "", "Noise dB(A)": ""}),
        ("Rail 12V (A),Shore power (A),DB (B)", {"Rail 12V": "A", "Shore power": "A", "DB": "B"}),
        ("I_V (A),Mains 50 Hz (A),Memory current (B)", {"I_V": "A", "Mains 50 Hz": "A", "Memory current": "B"}),
        ("Power (A),Active power (A),Current (B)", {"Power (A)": "", "Active power (A)": "", "Current (B)": ""}),
        ("Voltage (V),Power (A),Load (A)", {"Voltage": "V", "Power": "A", "Load": "A"}),
        ("Leistung (A),t,h", {"Leistung": "A", "t": "", "h": ""}),
        ("Voltage (A),Power (A),t", {"Voltage (A)": "", "Power (A)": "", "t": ""}),
        ("Current (A),Power (A),t", {"Current": "A", "Power (A)": "", "t": ""}),
        ("Power (B),t,h", {"Power (B)": "", "t": "", "h": ""}),
        ("PV (V),PV (A),PV (W)", {"PV (V)": "V", "PV (A)": "A", "PV (W)": "W"}),
        ("Current (A),Sent (B),Voltage (A) [V]", {"Current": "A", "Sent": "B", "Voltage (A)": "V"}),
    ],
)  # fmt: skip
def test_a_phase_in_brackets_is_no_unit(tmp_path: Path, header: str, expected: dict[str, str]) -> None:
    assert units(tmp_path, f"time,{header}", "1,2,3") == expected


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        ("Tool 3\n,Roof,Roof\n,In,Out\n,Analog,Analog\nDD.MM.YYYY hh:mm,[Wh],[W]", {"In": "Wh", "Out": "W"}),
        (",71,71\n,Total,Day\n,Counter,Analog\nTime,kWh,kWh", {"Total": "kWh", "Day": "kWh"}),
        (
            ",71,72\n,Total,Total\n,Counter,Counter\ndd/MM/yyyy,kWh,kWh",
            {"71 Total": "kWh", "72 Total": "kWh"},
        ),
        (",Total,Riso\ndd.MM.yyyy,kWh,kOhm", {"Total": "kWh", "Riso (kOhm)": ""}),
        (",Hall,Attic\ntime,t,h", {"t": "", "h": ""}),
        (",Air,Humidity\ntime,°C,%", {"Air": "°C", "Humidity": "%"}),
        ("Date,Air,Count\ndate,(°C),", {"Air": "°C", "Count": ""}),
        ("Date created,Air,Count\nyyyy-mm-dd,°C,", {"Air": "°C", "Count": ""}),
        ("Data e ora,Resa,Carica\n[dd.MM.yyyy HH:mm],[Wh],[%]", {"Resa": "Wh", "Carica": "%"}),
        ("time,Air,Humidity\nEurope/Rome,Out,In\n,°C,%", {"Air Out": "°C", "Humidity In": "%"}),
        ("time,Air,Humidity\n,°C,[%]", {"Air": "°C", "Humidity": "%"}),
        ("time,Air,Count\n,°C,pieces", {"Air": "°C", "Count": ""}),
        ("time,Mains,Load\n,V,W", {"Mains": "V", "Load": "W"}),
        ("time,Low,High\n,min,max", {"Low": "", "High": ""}),
        ("time,Left,Right\n,A,B", {"Left": "", "Right": ""}),
        (",Hall,Attic\ntime,°C,°C", {"Hall °C": "", "Attic °C": ""}),
    ],
)
def test_names_stand_above_a_row_of_units(tmp_path: Path, header: str, expected: dict[str, str]) -> None:
    assert units(tmp_path, header, "1,2") == expected


@pytest.mark.parametrize(
    "title", ["Date", "Created,by me", "Date created,x,y", ",Solar export,", ",,Page one"]
)
def test_a_title_does_not_name_columns_that_are_called_as_units(tmp_path: Path, title: str) -> None:
    assert units(tmp_path, f"{title}\ntime,kWh,W", "1,2") == {"kWh": "", "W": ""}


def test_the_name_of_the_times_may_have_their_format(tmp_path: Path) -> None:
    assert units(tmp_path, ",Hall,Attic\nDate (yyyy-mm-dd),Air (°C),lux", "1,2") == {"Air": "°C", "lux": ""}


def test_a_unit_for_several_columns_is_named(tmp_path: Path) -> None:
    _, report = read_with_report(tmp_path, f"time,In,Out,Unit\n{TEN},1,2,°C\n")
    assert "In, Out get the unit in column Unit" in "".join(describe_file("a", report))


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        ("Wind (min),Wind (Max)", {"Wind (min)": "", "Wind (Max)": ""}),
        ("Temp (min),Sun (min)", {"Temp (min)": "", "Sun": "min"}),
        ("Sun (min),Wind (max)", {"Sun": "min", "Wind (max)": ""}),
    ],
)
def test_a_minimum_is_not_in_minutes(tmp_path: Path, header: str, expected: dict[str, str]) -> None:
    assert units(tmp_path, f"time,{header}", "1,2") == expected
