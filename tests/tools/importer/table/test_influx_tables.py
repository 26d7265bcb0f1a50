"""InfluxDB's CSV: each reading gets the name that its line gets by `/write`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import pytest

from appliance.ingest.influx.reader import LineReader
from appliance.ingest.influx.vocabulary import Vocabulary
from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table import influx_tables
from tests.tools.importer.table.reading import read

T: Final = 1_767_607_200 * 10**9
U: Final = T + 5 * 10**9
ISO: Final = "2026-01-05T10:00:00Z"


def by_write(lines: str) -> dict[tuple[str, str], list[float | str]]:
    reader = LineReader(lines.encode(), 1, Vocabulary())
    for _ in reader.read():
        pass
    assert not reader.unreadable_count
    found: dict[tuple[str, str], list[float | str]] = {}
    for series, _, value in reader.take().rows():
        found.setdefault(series, []).append(value.decode() if isinstance(value, bytes) else value)
    return found


def table(kind: str, tags: str, *rows: str) -> str:
    """Return a table of InfluxDB 2. Each row is VALUE,FIELD,MEASUREMENT,TAG..."""
    count = 3 + tags.count(",")
    return (
        f"#group,false,false,false,false{',true' * count}\n"
        f"#datatype,string,long,dateTime:RFC3339,{kind}{',string' * count}\n"
        f"#default,_result,,,{',' * count}\n"
        f",result,table,_time,_value,_field,_measurement,{tags}\n"
        + "".join(f",,0,{ISO},{row}\n" for row in rows)
        + "\n"
    )


BUCKET: Final = (
    table("double", "room", "21.5,level,tank,cellar")
    + table("long", "Bed,row", "33,level,soil,roses,01", "34,level,soil,roses,2")
    + table("string", "room", '"12\n#group,_time",note,tank,cellar', "7,code,tank,cellar")
    + table("boolean", "room", "true,open,door,hall")
    + table("double", "room", "8,level,tank,attic")
)


@pytest.mark.parametrize(
    ("content", "lines"),
    [
        pytest.param(
            f"name,tags,time,Room,t\nair,,{T},hall,21.5\nair,,{U},freezer,-18\nair,,{U},,3\n",
            "air,Room=hall t=21.5\nair,Room=freezer t=-18\nair t=3",
            id="1: a column per tag",
        ),
        pytest.param(
            f"name,time,name,on,host,id,t (°C)\nair,{T},a,true,7,1,21.5\nname,time,v\ngas,{T},2\n",
            "air,name=a,host=7 on=true,id=1,t\\ (°C)=21.5\ngas v=2",
            id="1: the shell, two tables",
        ),
        pytest.param(
            f'name,tags,time,note,t\nair,"a=x\\ y\\,z,b=,c=1,5",{T},{ISO},21.5\n',
            f'air,a=x\\ y\\,z,c=1\\,5 t=21.5,note="{ISO}"',
            id="1: grouped",
        ),
        pytest.param(
            f"name,tags,time,domain,entity_id,icon_str,value\nW,,{T},sensor,tv,a,1\nW,,{U},sensor,tv,b,2\n",
            'W,domain=sensor,entity_id=tv value=1,icon_str="a"\nW,domain=sensor,entity_id=tv value=2,icon_str="b"',
            id="1: Home Assistant",
        ),
        pytest.param(
            BUCKET,
            "tank,room=cellar level=21.5\nsoil,Bed=roses,row=01 level=33i\nsoil,Bed=roses,row=2 level=34i\n"
            "door,room=hall open=true\ntank,room=attic level=8\n"
            'tank,room=cellar note="12\n#group,_time",code="7"',
            id="2: a bucket",
        ),
        pytest.param(
            f",result,table,_time,_value,_field,_measurement,floor\n,_result,0,{ISO},1,t,air,2\n\n"
            f",result,table,_time,_value,_field,_measurement\n,_result,1,{ISO},false,open,door\n",
            "air,floor=2 t=1\ndoor open=false",
            id="2: no annotations",
        ),
        pytest.param(
            "#datatype,string,long,dateTime:RFC3339,string,string,double,string\n"
            "#group,false,false,false,true,true,false,false\n#default,_result,,,air,,,\n"
            f",result,table,_time,_measurement,floor,t,code\n,,0,{ISO},,2,21.5,7\n",
            'air,floor=2 t=21.5,code="7"',
            id="2: pivoted, with a default",
        ),
    ],
)
@pytest.mark.parametrize("block_characters", [1, 150, 1 << 20])
def test_series_get_the_names_of_their_lines(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, content: str, lines: str, block_characters: int
) -> None:
    monkeypatch.setattr(influx_tables, "block_characters", lambda _: block_characters)
    found = read(tmp_path, content)
    assert {series: [value for _, value in rows] for series, rows in found.items()} == by_write(lines)


def test_options_tell_a_tag_of_digits_and_a_field_of_text(tmp_path: Path) -> None:
    content = f"name,tags,time,floor,note,t\nair,,{T},2,warm,21.5\n"
    found = read(tmp_path, content, sensor_columns=("floor",), left_out=("note",))
    assert found.keys() == by_write("air,floor=2 t=1").keys()


def test_an_option_may_name_a_column_that_only_one_table_has(tmp_path: Path) -> None:
    assert ("row=2", "soil.level") in read(tmp_path, BUCKET, left_out=("bed",))


def test_another_table_with_name_and_time_keeps_its_names(tmp_path: Path) -> None:
    assert list(read(tmp_path, f"name,time,room,t\nair,{ISO},hall,1\n")) == [("air/hall", "t")]


def test_undeclared_fields_that_cannot_be_tags_hold_numbers_and_text(tmp_path: Path) -> None:
    found = read(
        tmp_path, f"name,tags,time,t\nair,a=b,{T},21.5\nair,a=b,{U},unavailable\nair,a=b,{U + 1},warm\n"
    )
    assert [value for _, value in found["a=b", "air.t"]] == [21.5, "unavailable", "warm"]


def test_one_metric_takes_the_numbers_beside_text(tmp_path: Path) -> None:
    text = table("string", "room", "7,code,tank,cellar")
    assert list(read(tmp_path, text + table("double", "room", "1,t,air,hall"), metric="m")) == [
        ("room=hall", "m")
    ]
    with pytest.raises(FileRefused, match="without --metric, text is read too"):
        read(tmp_path, text, metric="m")


def test_one_sensor_for_two_tables_is_refused(tmp_path: Path) -> None:
    content = table("double", "room", "1,t,air,hall") + table("double", "bed", "2,t,air,roses")
    with pytest.raises(FileRefused, match="--sensor would make one series"):
        read(tmp_path, content, sensor="a")


@pytest.mark.parametrize(
    ("content", "complaint"),
    [
        (f"{BUCKET}#datatype,string,string\n,error,reference\n,out of memory,\n", "with an error"),
        (
            f"name,tags,time,t\nair,,{T},21.5\nair,,{U},#DIV/0!\n",
            "'#DIV/0!' is not a number, and other cells are",
        ),
        (table("double", "room", "1,t,air,hall", "x,t,air,attic"), "line 6, column _value: 'x'"),
    ],
)
def test_an_export_without_all_its_numbers_is_refused(tmp_path: Path, content: str, complaint: str) -> None:
    with pytest.raises(FileRefused, match=complaint):
        read(tmp_path, content)
