"""The bodies of requests: gzip, and the limits on each, on all together and on their time."""

import asyncio
import gzip
import random
from types import SimpleNamespace

import pytest

from appliance.errors import Overloaded
from appliance.host.memory import MMAP_BYTES
from appliance.ingest.http import bodies
from appliance.ingest.http.bodies import Bodies
from appliance.ingest.influx import handler
from appliance.ingest.influx.reader import LineReader
from tests.ingest.line_port import THEN

GZIP = {"content-encoding": "gzip"}


async def test_gzip_is_unpacked_also_in_several_files(port):
    assert (
        await port.write(gzip.compress(b"a x=1\n") + gzip.compress(b"b x=2\n"), **GZIP)
    ).status_code == 204
    assert list(port.node.state.series_names()) == [("a", "x"), ("b", "x")]


@pytest.mark.parametrize(
    ("body", "encoding"),
    [
        pytest.param(b"a x=1", "gzip", id="not packed"),
        pytest.param(gzip.compress(b"a x=1")[:-4], "gzip", id="cut off"),
        pytest.param(gzip.compress(b"") * (bodies.MEMBERS_MAX + 1), "gzip", id="too many files"),
        pytest.param(b"a x=1", "br", id="unknown encoding"),
    ],
)
async def test_a_body_that_cannot_be_unpacked_is_refused_whole(port, body, encoding):
    assert (await port.write(body, **{"content-encoding": encoding})).status_code == 400
    assert port.node.operations == []


@pytest.mark.slow
@pytest.mark.parametrize(("encoding", "pack"), [("identity", bytes), ("gzip", gzip.compress)])
async def test_a_body_has_a_largest_size(port, encoding, pack):
    comments = (b"#" * 999 + b"\n") * (bodies.BODY_BYTES_MAX // 1_000 + 1)
    for more, status in ((0, 204), (1, 413)):
        body = pack((b"a x=1\n" + comments)[: bodies.BODY_BYTES_MAX + more])
        answer = await port.write(body, **{"content-encoding": encoding})
        assert answer.status_code == status
    assert answer.json()["code"] == "request too large"


@pytest.mark.slow
async def test_a_gzip_bomb_is_not_unpacked(port):
    assert (await port.write(gzip.compress(bytes(5 << 20)) * 20, **GZIP)).status_code == 413


def read(room, part, *, is_endless=False):
    async def stream():
        yield part
        while is_endless:
            await asyncio.sleep(0)
            yield b""

    return room.read(SimpleNamespace(headers={}, stream=stream))


async def test_a_body_that_never_ends_is_given_up(monkeypatch):
    monkeypatch.setattr(bodies, "BODY_S", 0.001)
    room = Bodies()
    with pytest.raises(Overloaded, match="did not come within"):
        await read(room, b"\n", is_endless=True).__aenter__()
    assert room.is_free


@pytest.mark.parametrize("begin", [read, Bodies.hold], ids=["in parts", "arrived whole"])
async def test_bodies_are_bounded_together_in_size_and_number(begin, monkeypatch):
    monkeypatch.setattr(bodies, "ALL_BODIES_BYTES_MAX", 10)
    monkeypatch.setattr(bodies, "BODIES_MAX", 2)
    monkeypatch.setattr(bodies, "SLOT_WAIT_S", 0)
    room = Bodies()
    async with begin(room, b"123456"):
        with pytest.raises(Overloaded, match="limit 10"):
            await begin(room, b"12345").__aenter__()
        async with begin(room, b"1234") as body:
            assert body == b"1234"
            with pytest.raises(Overloaded, match="2 writes are under way"):
                await begin(room, b"").__aenter__()
        async with begin(room, b"3") as body:
            assert body == b"3"
    assert room.is_free


@pytest.mark.slow
@pytest.mark.parametrize("path", ["/write", "/api/v3/write_lp?db=x&accept_partial=false"])
async def test_a_large_body_gives_up_its_memory_while_its_readings_are_stored(port, monkeypatch, path):
    texts = [f"{number:01000}" for number in range(4_000)]
    body = "".join(f'm t="{text}" {THEN + number}\n' for number, text in enumerate(texts)).encode()
    held_bytes = []

    def measuring_reader(body, *arguments, **options):
        # A page that went back to the system reads as zeros.
        held_bytes.append(len(body[:].lstrip(b"\0")))
        return LineReader(body, *arguments, **options)

    monkeypatch.setattr(handler, "LineReader", measuring_reader)
    assert (await port.write(body, path)).status_code == 204
    assert await port.texts("m", "t") == texts
    assert held_bytes[0] == len(body)
    assert held_bytes[-1] < len(body) // 4


@pytest.mark.parametrize("size_bytes", [MMAP_BYTES - 1, MMAP_BYTES, MMAP_BYTES + 1, MMAP_BYTES + 100_000])
async def test_a_body_is_whole_on_both_sides_of_the_size_that_is_mapped(size_bytes):
    sent = random.Random(1).randbytes(size_bytes)

    async def stream():
        for start in range(0, size_bytes, 65_000):
            yield sent[start : start + 65_000]

    async with Bodies().read(SimpleNamespace(headers={}, stream=stream)) as body:
        assert body[:] == sent
