"""Each token has its own sequences of a producer, on every way in to a real node."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import httpx
import pytest

from raftberry.v1 import key_value_pb2, key_value_pb2_grpc, reading_pb2, reading_pb2_grpc
from tests.process.support.client import readings_of as readings_in
from tests.process.support.nodes import READY_TIMEOUT_S, Cluster, Node, free_address

HIGHEST = (1 << 64) - 1


class Boards:
    """The tokens `balcony`, `freezer` and `new`. The last two may write the freezer."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.channel = node.remote()
        self.readings = reading_pb2_grpc.ReadingServiceStub(self.channel)
        self.keys = key_value_pb2_grpc.KeyValueServiceStub(self.channel)
        self.tokens = {
            name: node.token(name, "--write", f"{own}*/*", *(("--key-write", own) if name == own else ()))
            for name, own in (("balcony", "balcony"), ("freezer", "freezer"), ("new", "freezer"))
        }

    def options(self, name: str) -> dict[str, object]:
        return {"metadata": [("authorization", f"Bearer {self.tokens[name]}")], "timeout": READY_TIMEOUT_S}


@pytest.fixture(scope="module")
def boards(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Boards]:
    with Cluster(tmp_path_factory.mktemp("producers"), size=1, secured=True) as made:
        made.nodes[0].settings["RAFTBERRY_DEVICES__ADDRESS"] = free_address()
        made.form()
        found = Boards(made.nodes[0])
        with found.channel:
            yield found


def readings_of(name: str, count: int = 1) -> list[reading_pb2.Readings]:
    sensor = "freezer" if name == "new" else name
    return [
        reading_pb2.Readings(sensor=sensor, metric=f"m{number}", time_unix_nano=[1, 2], value=[1, 2])
        for number in range(count)
    ]


def write(boards: Boards, name: str, count: int = 1, **numbered: object) -> bool:
    request = reading_pb2.WriteRequest(readings=readings_of(name, count), **numbered)
    return bool(boards.readings.Write(request, **boards.options(name)).duplicate)


def write_many(boards: Boards, name: str, **numbered: object) -> bool:
    return write(boards, name, 2_000, **numbered)


def stream(boards: Boards, name: str, **numbered: object) -> bool:
    request = reading_pb2.StreamWriteRequest(readings=readings_of(name), **numbered)
    (response,) = boards.readings.StreamWrite(iter([request]), **boards.options(name))
    assert response.index, response
    return bool(response.duplicate)


def set_series(boards: Boards, name: str, **numbered: object) -> bool:
    request = reading_pb2.SetSeriesRequest(sensor=readings_of(name)[0].sensor, metric="m0", **numbered)
    return bool(boards.readings.SetSeries(request, **boards.options(name)).duplicate)


def put(boards: Boards, name: str, **numbered: object) -> bool:
    return bool(
        boards.keys.Put(key_value_pb2.PutRequest(key=name, **numbered), **boards.options(name)).duplicate
    )


def delete(boards: Boards, name: str, **numbered: object) -> bool:
    request = key_value_pb2.DeleteRequest(key=name, **numbered)
    return bool(boards.keys.Delete(request, **boards.options(name)).duplicate)


@pytest.mark.parametrize("send", [write, write_many, stream, set_series, put, delete])
def test_a_token_cannot_stop_the_calls_of_another(boards: Boards, send: Callable[..., bool]) -> None:
    producer = send.__name__
    assert not send(boards, "freezer", producer_id=producer, sequence=1)
    assert not send(boards, "balcony", producer_id=producer, sequence=HIGHEST)
    assert not send(boards, "freezer", producer_id=producer, sequence=2)
    again = "freezer" if send in (put, delete) else "new"
    assert send(boards, again, producer_id=producer, sequence=2)
    asked = reading_pb2.GetProducerRequest(producer_id=producer)
    assert boards.readings.GetProducer(asked, **boards.options("freezer")).highest_sequence == 2


def test_a_token_cannot_stop_the_posts_of_another(boards: Boards) -> None:
    """The first post of a line is parsed in full, and later ones are recognised."""
    # The port for boards takes only tokens that may do nothing but write readings.
    tokens = {name: boards.node.token(f"{name}-board", "--write", name) for name in ("freezer", "balcony")}
    tokens["new"] = boards.tokens["new"]

    def post(name: str, sequence: int) -> int:
        line = f"t,sensor={'freezer' if name == 'new' else name} value=1"
        headers = {
            "Authorization": f"Bearer {tokens[name]}",
            "Producer": "post",
            "Sequence": str(sequence),
        }
        url = f"http://{boards.node.settings['RAFTBERRY_DEVICES__ADDRESS']}/write"
        return httpx.post(url, content=line, headers=headers, timeout=READY_TIMEOUT_S).status_code

    sent = [("freezer", 1), ("balcony", HIGHEST - 1), ("balcony", HIGHEST), ("freezer", 2), ("freezer", 3)]
    assert [post(*one) for one in (*sent, ("new", 3))] == [204] * 6
    assert len(readings_in(boards.node.channel, "freezer", "t")) == 3
