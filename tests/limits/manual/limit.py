"""A figure of the page *Limits*, and the calls with which a client reaches it."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import ExitStack
from itertools import islice
from typing import Final

import grpc
from msgspec import Struct

from appliance.rpc.methods import Method
from tests.limits.case import HANG_TIMEOUT_S
from tests.process.support.nodes import Cluster

UNITS: Final = {"KiB": 1 << 10, "MiB": 1 << 20, "days": 86_400}


class Refused(Exception):
    """The node has refused the input or left it out. The argument has the node's words, if it gives any."""


class Rig:
    """A new cluster, its first node, and what stays open while a limit is tried."""

    def __init__(self, cluster: Cluster, held: ExitStack) -> None:
        self.cluster = cluster
        self.node = cluster.nodes[0]
        self.held = held
        self.clients = []

    def call(self, method: Method, **fields):
        """Call a method, and return its response, or the list of those that it streams."""
        return self.call_all(method, [fields])[0]

    def call_all(self, method: Method, requests: Iterable[dict], at_once: int = 500) -> list:
        channel, codecs = self.node.channel, (method.request.SerializeToString, method.response.FromString)
        messages = (method.request(**fields) for fields in requests)
        try:
            if method.descriptor.server_streaming:
                stream = channel.unary_stream(method.path, *codecs)
                return [list(stream(message, timeout=HANG_TIMEOUT_S)) for message in messages]
            begin, responses = channel.unary_unary(method.path, *codecs).future, []
            while calls := [begin(message, timeout=HANG_TIMEOUT_S) for message in islice(messages, at_once)]:
                responses += [call.result() for call in calls]
            return responses
        except grpc.RpcError as error:
            raise Refused(error.details()) from None


class Limit(Struct, frozen=True):
    row: str
    """The beginning of its row on the page."""

    figure: str
    """The limit as the page spells it."""

    name: str
    reach: Callable[[Rig, int, int], None]
    """Takes the node from one amount to a larger one. Raises Refused."""

    margin: float = 0
    """The share by which the two trials keep away from the figure, where the node counts some bytes of its own."""

    is_long: bool = False
    node_count: int = 1
    said: str = ""
    """The words by which a refusal names the limit, if it does not give the figure."""

    @property
    def amount(self) -> int:
        number, _, unit = self.figure.partition(" ")
        return int(number.replace(",", "")) * UNITS.get(unit, 1)


LIMITS: Final[list[Limit]] = []


def size(row: str, figure: str, **options):
    """Register a function that sends an input of a size, or makes the node hold so much in all."""

    def register(send: Callable[[Rig, int], object]):
        LIMITS.append(Limit(row, figure, send.__name__, lambda rig, _, end: send(rig, end), **options))
        return send

    return register


def count(row: str, figure: str, **options):
    """Register a function that adds one thing for each number of a range."""

    def register(add: Callable[[Rig, range], object]):
        LIMITS.append(Limit(row, figure, add.__name__, lambda rig, *ends: add(rig, range(*ends)), **options))
        return add

    return register


def parts(total: int, most: int) -> list[int]:
    """Split an amount into parts of `most`, and the rest."""
    return [min(most, total - start) for start in range(0, total, most)]


def batches(items, length: int) -> list:
    return [items[start : start + length] for start in range(0, len(items), length)]


def word(number: int) -> str:
    """Return a name without digits, so that each has a family of its own."""
    return f"{number:05}".translate(str.maketrans("0123456789", "ghijklmnop"))


def refuse_unless(is_taken: object) -> None:
    """Raise Refused for a limit at which the node leaves something out, or answers without words."""
    if not is_taken:
        raise Refused
