"""A selector finds series by their written tags and by their names, and looks at few others."""

from __future__ import annotations

import copy
import hashlib
import random
from collections.abc import Iterator
from itertools import product

import pytest

from appliance.influxql.matching import match_of
from appliance.names.from_tags import SENSOR_TAGS
from appliance.names.origins import FieldType
from appliance.names.to_tags import measurement_and_field
from appliance.node.budget import Budget
from appliance.state.operations import delete_series, set_series
from appliance.tsdb.index import candidates, postings, shapes, tag_index, terms
from appliance.tsdb.index.candidates import Candidates
from appliance.tsdb.index.search import Schema, Search
from appliance.tsdb.index.sources import TagKeepsChanging
from appliance.tsdb.selector import AllOf, AnyOf, Condition, Pattern, Selector, TagCondition
from appliance.tsdb.series import table
from tests.names.references import tags_of
from tests.state.fakes import seeds, write
from tests.tsdb.index.lines import names_of, origins_in
from tests.tsdb.index.stores import Store, tag

HALL = "°C,domain=sensor,entity_id=hall"
FLOAT = frozenset([FieldType.FLOAT])


def fields(*names: str) -> frozenset[str]:
    return frozenset(names)


def test_a_series_has_the_written_tags_and_implies_the_others() -> None:
    store = Store("cpu,host=pi,core=0 idle=1")
    assert store.tags("cpu") == [{"core": "0", "host": "pi"}]
    for key in SENSOR_TAGS:
        assert store.find("cpu", condition=tag(key, "pi")) == ["pi/core=0/cpu.idle"]
        assert store.find("cpu", condition=tag(key, "pi", "!=")) == []


@pytest.mark.parametrize("has_origins", [False, True])
def test_only_a_series_with_an_origin_is_known_to_lack_an_implied_tag(has_origins: bool) -> None:
    store = Store("cpu,host=pi idle=1", has_origins=has_origins)
    assert store.find("cpu", condition=tag("device", "")) == ["pi/cpu.idle"] * has_origins


def test_a_field_hides_an_implied_tag() -> None:
    store = Store('disk,host=pi used=1,device="sda"')
    assert store.find("disk", fields("used"), tag("device", "pi")) == []
    assert store.find("disk", fields("used"), tag("sensor", "pi")) == ["pi/disk.used"]


def test_a_host_with_a_dot_is_no_entity_but_a_whole_name_is() -> None:
    store = Store("m,host=pi.local f=1", "m,sensor=light.hall f=1")
    assert store.find("m", condition=tag("domain", ".", "=~")) == ["light.hall/m.f"]


def test_an_older_series_has_the_tags_of_its_name_until_a_line_writes_to_it() -> None:
    line = f"{HALL},friendly_name=Hall value=1"
    store = Store(line, has_origins=False)
    assert store.tags("°C") == [{"sensor": "sensor.hall", "domain": "sensor", "entity_id": "hall"}]
    assert store.find("°C", condition=tag("friendly_name", "Hall")) == []
    store.write(line)
    assert store.tags("°C") == [dict(origins_in(line)[0].tags)]
    assert store.find("°C", condition=tag("friendly_name", "Hall")) == ["sensor.hall/°C"]


def test_a_measurement_that_was_written_does_not_take_in_a_field_of_its_name() -> None:
    store = Store("kitchen temperature=1")
    assert store.find("temperature", fields("value")) == ["kitchen/temperature"]
    store.write("temperature value=1")
    assert store.find("temperature", fields("value")) == ["temperature/value"]
    assert store.find(Pattern("."), fields("value")) == ["temperature/value"]
    assert store.find("temperature", fields("value"), tag("sensor", "kitchen")) == ["kitchen/temperature"]
    assert len(store.find("temperature", fields("value"), tag_keys=fields("sensor"))) == 2


def test_a_sensor_is_a_measurement_with_series_of_all_kinds() -> None:
    store = Store("kitchen temperature=1", "humidity,sensor=kitchen value=1")
    store.apply(write([1], [1.0], "kitchen", "co2"))
    names = fields("temperature", "humidity", "co2")
    assert sorted(store.find("kitchen", names)) == sorted(f"kitchen/{name}" for name in names)
    assert store.search().schemas("kitchen", names)["kitchen"].fields.keys() == names


def test_a_series_with_several_origins_counts_once_and_has_the_type_of_its_values() -> None:
    store = Store("m,host=a f=1i", "m,item=a f=1")
    plan = store.search().plan(Selector("m"))
    assert [(source.tags, source.field_type) for source in plan.sources()] == [
        ({"host": "a"}, FieldType.FLOAT)
    ]
    assert [source.tags for source in plan.sources(each_origin=True)] == [{"host": "a"}, {"item": "a"}]


def test_labels_are_tags_whether_they_come_before_or_after_the_readings() -> None:
    store = Store("m,host=a,room=cellar value=1", "m,host=b value=1")
    store.apply(set_series("c", "m", unit="", labels={"room": "hall"}))
    assert store.find("m", condition=tag("room", "hall")) == []
    store.apply(
        *(set_series(sensor, "m", unit="", labels={"room": "hall"}) for sensor in ("a/room=cellar", "b"))
    )
    store.apply(write([1], [1.0], "c", "m"))
    assert store.find("m", condition=tag("room", "hall")) == ["b/m", "c/m"]


def test_a_tag_that_keeps_changing_is_refused_where_the_result_depends_on_it() -> None:
    others = [f"°C,domain=sensor,entity_id=e{number},name=N{number % 2} value=1" for number in range(40)]
    store = Store(*(f"{HALL},name={name} value=1" for name in "ABAB"), *others)
    for options in (
        {"condition": tag("name", "A")},
        {"condition": tag("name", "^A", "=~")},
        {"condition": tag("name", "B", "!=")},
        {"tag_keys": fields("name")},
        {"tag_keys": fields("name"), "wildcard_keys": fields("name")},
    ):
        with pytest.raises(TagKeepsChanging, match=r"tag name of series sensor\.hall/°C"):
            store.find("°C", **options)
    assert len(store.find("°C", tag_keys=fields("entity_id"))) == 41
    assert (
        len(
            store.find(
                "°C", condition=AllOf((tag("name", "N1"), tag("entity_id", "e1"))), tag_keys=fields("name")
            )
        )
        == 1
    )
    assert len(store.find("°C", condition=AnyOf((tag("name", "A"), tag("entity_id", "hall"))))) == 1
    store.apply(set_series("sensor.hall", "°C", unit="", labels={"name": "Hall"}))
    assert store.find("°C", condition=tag("name", "Hall"), tag_keys=fields("name")) == ["sensor.hall/°C"]


def test_a_schema_has_only_what_is_there_and_may_be_seen() -> None:
    store = Store('m,host=a,x=1 f=1,s="",b=true', "m,host=b f=1", "m,host=c,y=1 gone=1", "other f=1")
    store.search()
    store.apply(delete_series("c*", "*"))
    types = {"f": FLOAT, "s": {FieldType.STRING}, "b": {FieldType.BOOLEAN}}
    assert store.search().schemas("m") == {"m": Schema(types, fields("host", "x"))}
    assert store.search(lambda sensor, _: sensor == "b").schemas(None) == {
        "m": Schema({"f": FLOAT}, fields("host"))
    }


@pytest.mark.slow
def test_series_that_have_lost_a_shape_are_looked_at_once() -> None:
    lines = [f"m,host=h{number} f=1" for number in range(1_000)]
    store = Store(*lines, has_origins=False)
    store.search()
    store.write(*lines)
    assert store.search().schemas("m") == {"m": Schema({"f": FLOAT}, fields("host"))}
    steps: list[None] = []
    search = Search(store.state.tag_index.view(), None, store.search().match_of, lambda: steps.append(None))
    assert search.schemas("m") == store.search().schemas("m")
    assert len(steps) < 50


def test_a_search_finds_a_series_whose_tags_change_after_it_has_begun() -> None:
    store = Store(f"{HALL},floor=1 value=1")
    search = store.search()
    store.write(f"{HALL},room=1 value=1")
    assert search.schemas("°C")["°C"].fields == {"value": FLOAT}
    assert len(list(search.plan(Selector(Pattern("C"))).sources())) == 1


def test_schemas_reserve_their_memory() -> None:
    sizes: list[int] = []
    Store(*(f"m{number},k=v f=1" for number in range(100))).search().schemas(Pattern("m"), (), sizes.append)
    assert 50_000 < sum(sizes) < 200_000


def test_globs_narrow_a_selector() -> None:
    assert Store("m,host=ab f=1,g=1", "m,host=b f=1").find("m", sensor="a*", metric="*.f") == ["ab/m.f"]


@pytest.fixture(scope="module")
def racks() -> Iterator[Store]:
    def fixed_hash(value: object) -> int:
        return int.from_bytes(hashlib.sha256(repr(value).encode()).digest()[:8])

    with pytest.MonkeyPatch.context() as patch:
        # With Python's hashes, two tag keys share their range of terms in one process of 1,024.
        patch.setattr(terms, "hash", fixed_hash, raising=False)
        yield Store(*(f"m,host=h{n},rack=r{n % 100},row=w{n // 300} f=1,g=1" for n in range(3_000)))


@pytest.mark.parametrize(
    ("condition", "count"),
    [
        (tag("host", "h7"), 1),
        (tag("sensor", "^(h7|h8)$", "=~"), 2),
        (tag("host", f"^({'|'.join(f'h{number}' for number in range(40))})$", "=~"), 40),
        (tag("host", ".*h123.*", "=~"), 11),
        (AllOf((tag("rack", "r7"), tag("row", "w7"))), 3),
        (AnyOf((tag("host", "h1"), tag("rack", "7$", "=~"))), 301),
    ],
)
@pytest.mark.slow
def test_a_search_looks_only_at_the_series_that_it_means(
    racks: Store, condition: Condition, count: int
) -> None:
    plan = racks.search().plan(Selector("m", fields("f"), condition))
    assert len(list(plan.sources())) == count
    assert plan.row_count <= 3 * count


@pytest.mark.slow
def test_the_values_of_a_tag_are_read_from_few_of_their_series(racks: Store) -> None:
    found = [source.tags["row"] for source in racks.search().plan(Selector("m")).examples_of_tag("row")]
    assert set(found) == {f"w{number}" for number in range(10)}
    assert len(found) <= 10 * len(racks.search().view.tags.runs)


def random_line(rng: random.Random) -> str:
    keys = rng.sample(["host", "sensor", "device", "room", "x"], rng.randrange(3))
    tags = [f"{key}={rng.choice('abm')}" for key in keys]
    if rng.random() < 0.2:
        tags += ["domain=a", f"entity_id={rng.choice('ab')}"]
    head = ",".join([rng.choice(["m", "a", "m.f", "a.b"]), *tags])
    return f"{head} {rng.choice(['value', 'f', 'm', 'f.g', 'g'])}=1"


def random_condition(rng: random.Random, keys: list[str], depth: int = 2) -> Condition:
    if depth and rng.random() < 0.4:
        return rng.choice([AllOf, AnyOf])(tuple(random_condition(rng, keys, depth - 1) for _ in range(2)))
    operator = rng.choice(["=", "=", "!=", "=~", "=~", "!~"])
    values = ["a", "^(a|m)$", "b|^$", "."] if "~" in operator else ["a", "b", "m", "", "a.b", "a/a.b"]
    return tag(rng.choice(keys), rng.choice(values), operator)


def passes(condition: Condition, tags: dict[str, str]) -> bool:
    if isinstance(condition, TagCondition):
        return match_of(condition.value, Budget()).test(tags.get(condition.tag, "")) != condition.is_negated
    return (all if isinstance(condition, AllOf) else any)(passes(each, tags) for each in condition.conditions)


def outcome(store: Store, selector: Selector) -> object:
    try:
        return [
            (one.ref, one.measurement, one.field, one.tags) for one in store.search().plan(selector).sources()
        ]
    except TagKeepsChanging as error:
        return str(error)


@pytest.mark.parametrize(
    ("room", "is_one_turn"),
    [("hall", True), ("ä?" * 25, False), ("a" * 3_900, False)],
    ids=["short", "escaped", "long"],
)
def test_a_turn_reads_fewer_series_if_their_names_cost_more(room: str, is_one_turn: bool) -> None:
    store = Store(*(f"m,room={number}{room} v=1" for number in range(tag_index.POSTINGS_PER_STEP // 5)))
    assert store.state.tag_index.catch_up() is is_one_turn


@pytest.mark.parametrize("seed", seeds(2, 4))
@pytest.mark.slow
def test_an_index_that_was_kept_finds_what_a_look_at_every_series_finds(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(candidates, "ROWS_PER_VALUE_MIN", 1_000 if seed % 2 else 1)
    monkeypatch.setattr(shapes, "STALE_ROWS_MIN", 1)
    monkeypatch.setattr(postings, "RUN_MAX", 100)
    monkeypatch.setattr(tag_index, "POSTINGS_PER_STEP", 30)
    monkeypatch.setattr(tag_index, "RETAGGED_MIN", 0)
    monkeypatch.setattr(table, "ROWS_PACKED_MIN", 5)
    rng = random.Random(seed)
    store = Store()
    found_count = 0
    for _ in range(60):
        store.write(*(random_line(rng) for _ in range(20)), has_origins=rng.random() < 0.7)
        store.apply(
            set_series(*names_of(*origins_in(random_line(rng))), unit="", labels={"room": rng.choice("ab")})
        )
        if rng.random() < 0.2:
            store.apply(delete_series(f"{rng.choice('abm')}*", "*"))
            store.state.free_deleted_series()
        selector = Selector(
            rng.choice(["m", "m", "a", "m.f", "a.b", Pattern("^m"), Pattern("^(a|f)$"), None]),
            rng.choice([None, fields("value"), fields("f", "f.g"), fields("g", "m")]),
            random_condition(rng, ["host", "sensor", "item", "room", "x", "entity_id"]),
        )
        found = outcome(store, selector)
        with monkeypatch.context() as plain:
            plain.setattr(postings.Postings, "rows_in", lambda self, _: [run.rows for run in self.runs])
            plain.setattr(Candidates, "narrowed", lambda _self, parts, _: parts)
            plain.setattr(store.state._tables, "tag_index", tag_index.TagIndex(copy_of_stats(store)))
            assert found == outcome(store, selector)
        found_count += bool(found)
    assert found_count > 20


@pytest.mark.parametrize("seed", seeds(2, 8))
@pytest.mark.slow
def test_the_examples_of_a_tag_have_the_values_of_all_series(seed: int) -> None:
    rng = random.Random(seed)
    store = Store()
    spared_count = 0
    for number in range(15):
        lines = [f"{random_line(rng)} {number}" for _ in range(20)]
        # No sensor has the name of these measurements, as it has of the others.
        lines += [f"z{line}" for line in lines if "," in line]
        lines.append(f"zm,domain=a,entity_id=a,x=x{number} {rng.choice('fg')}=1 {number}")
        store.write(*lines, has_origins=rng.random() < 0.7)
        labelled = names_of(*origins_in(rng.choice(lines)))
        store.apply(set_series(*labelled, unit="", labels={"room": rng.choice(["a", "c", "d", ""])}))
        if rng.random() < 0.2:
            store.apply(delete_series(f"{rng.choice('abm')}*", "*"))
        search = store.search(rng.choice([None, lambda sensor, metric: len(sensor + metric) % 3 == 0]))
        for measurement, key in product(["m", "zm", "za", "zm.f", None], ["room", "x", "entity_id", "host"]):
            plan = search.plan(Selector(measurement, tag_keys=fields(key)))
            plan.require_any_tag([key])
            some, every = (
                [(one.measurement, one.tags[key]) for one in sources if key in one.tags]
                for sources in (plan.examples_of_tag(key), plan.sources(each_origin=True))
            )
            assert set(some) == set(every)
            spared_count += len(some) < len(every)
    assert spared_count > 10


def copy_of_stats(store: Store) -> object:
    """Return the stats for a second index, which has its own marks of what it has read."""
    return copy.copy(store.state._tables.series.stats)


@pytest.mark.parametrize("seed", seeds(1, 4))
@pytest.mark.slow
def test_written_tags_find_what_influxdb_finds_and_sensor_tags_what_the_names_give(seed: int) -> None:
    rng = random.Random(seed)
    lines = [line for line in (random_line(rng) for _ in range(300)) if "domain" not in line]
    lines += [f"m,domain=a,entity_id=b,host={host},room=a value=1" for host in "ab"]
    store = Store(*lines)
    origins = [origin for line in lines for origin in origins_in(line)]
    for _ in range(60):
        measurement, field = rng.choice(origins)[::2]
        condition = random_condition(rng, ["room", "x"])
        assert set(store.find(measurement, fields(field), condition)) == {
            "/".join(names_of(origin))
            for origin in origins
            if origin[::2] == (measurement, field) and passes(condition, dict(origin.tags))
        }
        sensor, metric = names_of(rng.choice(origins))
        measurement, field = measurement_and_field(metric)
        key = rng.choice(SENSOR_TAGS)
        condition = tag(key, tags_of(sensor).get(key, ""))
        assert f"{sensor}/{metric}" in store.find(measurement, fields(field), condition)
