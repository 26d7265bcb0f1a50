"""Connects the shared address to this process: the unit that sets it, the certificate, the log and the gRPC service.

Called by assembly.py and serve.py; loop thread.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from appliance.api.services import address
from appliance.config.load import Config
from appliance.daemon.port_security import Trust
from appliance.host.address_unit import SOCKET_PATH, AddressUnit
from appliance.host.listening import WILDCARDS
from appliance.node.runtime import Node
from appliance.replication.serving.interfaces import Duty, Reply, Request, Result
from appliance.util.addresses import is_loopback, split_address

log = logging.getLogger(__name__)

_RESULTS: Final = {result.value: result for result in Result}


class UnitSetter:
    """Sends the node's requests about the shared address to the privileged systemd unit that sets it."""

    def __init__(self, config: Config, path: str = SOCKET_PATH) -> None:
        """Prepare the setter, without connecting to the unit yet. `config` has its addresses resolved."""
        self._refusal_reason = refusal_reason_of(config)
        self._unit = AddressUnit(path)

    def request(self, request: Request, address: str, done: Callable[[Reply], None]) -> None:
        """Pass a request to the unit, and call `done` with its reply.

        The reply is UNABLE at once if this node's ports would not answer at a shared address.
        """
        if self._refusal_reason:
            done(Reply(Result.UNABLE, self._refusal_reason))
            return
        self._unit.request(
            f"{request.value} {address}",
            lambda word, text: done(Reply(_RESULTS.get(word, Result.FAILED), text)),
        )

    def close(self) -> None:
        self._unit.close()


def refusal_reason_of(config: Config) -> str:
    """Return why a port of this node would not answer at a shared address, or an empty text."""
    if not config.is_reachable:
        return "it listens on loopback only; `sudo raftberry invite` opens it to the network"
    # Some ports take IPv4 at either wildcard. All but the first may be kept on loopback, as for a proxy.
    for option, bound, wildcards in (
        ("client.address", config.client.address, WILDCARDS),
        ("web.address", config.web.address, ("0.0.0.0",)),
        ("devices.address", config.devices.address, ("0.0.0.0",)),
        ("broker.address", config.broker.address, WILDCARDS),
        ("broker.tls_address", config.broker.tls_address, WILDCARDS),
    ):
        if not bound:
            continue
        host, port = split_address(bound, what=option)
        if host not in wildcards and (option == "client.address" or not is_loopback(host)):
            return f"it listens at {bound} only; set {option} to 0.0.0.0:{port}"
    return ""


def follow_address(node: Node, trust: Trust) -> None:
    """Add a listener that keeps the shared address in the certificate, and logs when serving begins or ends."""
    logged_duty = Duty()

    def on_change() -> None:
        nonlocal logged_duty
        serving = node.serving
        trust.set_shared_address(node.state.settings.address)
        if serving.duty != logged_duty:
            logged_duty = serving.duty
            if not logged_duty.is_serving:
                event = "ended_serving"
            elif logged_duty.epoch:
                event = "began_serving"
            else:
                event = "stood_in"
            log.info("%s epoch=%d address=%s", event, logged_duty.epoch, serving.address or "none")

    node.serving.listeners.append(on_change)


def address_service(config: Config, node: Node) -> address.AddressService:
    return address.AddressService(node, partial(_probe, config))


async def _probe(config: Config, wanted: str, count: int) -> Reply:
    """Probe up to `count` times whether another machine has the address `wanted`.

    Return the first reply that is not DONE, else DONE. It uses a connection of its own to the unit, so that the lease
    is not affected.
    """
    setter = UnitSetter(config)
    replies: asyncio.Queue[Reply] = asyncio.Queue()
    try:
        for _ in range(count):
            setter.request(Request.PROBE, wanted, replies.put_nowait)
            if (reply := await replies.get()).result is not Result.DONE:
                return reply
    finally:
        setter.close()
    return Reply(Result.DONE)
