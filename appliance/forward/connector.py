"""Connects to a receiver by the rules for addresses that alarm targets have."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from contextlib import suppress

from appliance.alarms.notify import connections
from appliance.alarms.notify.address_check import plain_text_refusal
from appliance.alarms.notify.connections import AddressRefused, NotSent, allowed_addresses, connect
from appliance.errors import ConfigurationError
from appliance.forward.receiver import Failure, NotTaken, Receiver
from appliance.forwarding import Cause


class CheckedConnector:
    """Opens a connection to an address against which `refusal_of` has no reason."""

    def __init__(self, refusal_of: Callable[[str], str]) -> None:
        self._refusal_of = refusal_of
        self.refusal = ""
        """Why an address was last refused, in words."""

    def __call__(self, host: str, port: int, timeout_s: float) -> socket.socket:
        """Connect to the first allowed address of `host`. Raises NotTaken and OSError."""
        try:
            return connect(connections.resolve, host, port, time.monotonic() + timeout_s, self._refusal_of)
        except AddressRefused as error:
            self.refusal = str(error)
            raise NotTaken(Failure(Cause.ADDRESS_REFUSED)) from error
        except NotSent as error:
            raise NotTaken(Failure(Cause.NAME_NOT_FOUND)) from error


def guard_secret(receiver: Receiver) -> CheckedConnector | None:
    """Return a connector that keeps an unencrypted secret from public addresses, if the receiver has such a secret.

    Raises ConfigurationError if it has no other address now.
    """
    if receiver.scheme == "https" or not receiver.has_secret:
        return None
    # A name that is not found is an outage. The connector checks it when it is back.
    with suppress(NotSent):
        try:
            allowed_addresses(connections.resolve, receiver.host, receiver.port, plain_text_refusal)
        except AddressRefused as error:
            raise ConfigurationError(
                f"nothing was sent to {receiver}, because others could read the password or token. {error}"
            ) from error
    return CheckedConnector(plain_text_refusal)
