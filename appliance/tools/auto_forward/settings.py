"""Turns a stored receiver into the settings of a forwarder, and connects to it by the rules of alarm targets."""

from __future__ import annotations

import socket
import time

from appliance.alarms.notify.connections import AddressRefused, NotSent, connect, resolve
from appliance.forwarding import Cause
from appliance.tools.forward.forwarder import Settings
from appliance.tools.forward.receiver import Failure, NotTaken, Receiver, parse_receiver
from appliance.tools.forward.source import Selection
from raftberry.internal.v1.forwarding_pb2 import StoredReceiver


def settings_of(stored: StoredReceiver) -> Settings:
    """Return a receiver's settings. Raises ValueError for a URL that is none, with a text that may hold the URL."""
    secrets = {"INFLUX_TOKEN": stored.token, "INFLUX_PASSWORD": stored.password}
    return Settings(
        parse_receiver(stored.url, secrets, stored.ca or None),
        selection=Selection(stored.sensor, stored.metric),
        tags={name: value for name, _, value in (tag.partition("=") for tag in stored.tags)},
        as_written=stored.as_written,
    )


class CheckedConnector:
    """Opens a connection to an address of the receiver that an alarm target could have too."""

    def __init__(self, receiver: Receiver, *, allows_loopback: bool) -> None:
        self._is_encrypted = receiver.scheme == "https"
        self._allows_loopback = allows_loopback
        self.refusal = ""
        """Why an address was last refused, in words."""

    def __call__(self, host: str, port: int, timeout_s: float) -> socket.socket:
        """Connect to the first allowed address of `host`. Raises NotTaken and OSError."""
        try:
            connection = connect(
                resolve,
                host,
                port,
                time.monotonic() + timeout_s,
                is_encrypted=self._is_encrypted,
                is_loopback_allowed=self._allows_loopback,
            )
        except AddressRefused as error:
            self.refusal = str(error)
            raise NotTaken(Failure(Cause.ADDRESS_REFUSED)) from error
        except NotSent as error:
            raise NotTaken(Failure(Cause.NAME_NOT_FOUND)) from error
        connection.settimeout(timeout_s)
        return connection
