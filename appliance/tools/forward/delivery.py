"""Delivers lines to the receiver in order, and waits while it is unavailable.

Invariant: `deliver` returns when each line was accepted, or was refused as invalid and reported to the user.
"""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from typing import Final, NoReturn, Protocol

from appliance import errors
from appliance.times.retry_delay import RetryDelay
from appliance.tools.forward.receiver import NotTaken, PartlyRefused, Refused, TooLarge

PAUSE_S_MIN: Final = 1.0
PAUSE_S_MAX: Final = 60.0

REFUSALS_IN_A_ROW_MAX: Final = 20
"""The most single lines refused in a row. Beyond that, the fault is taken to be the receiver's."""

REFUSALS_SHOWN: Final = 10
REFUSAL_INTERVAL_S: Final = 600.0
"""The time between two refusals that are shown, after the first REFUSALS_SHOWN."""


class Port(Protocol):
    """A way to send lines once."""

    @property
    def break_count(self) -> int: ...

    def post(self, content: bytes) -> None: ...

    def close(self) -> None: ...


class LineDelivery:
    """Sends lines until they are taken."""

    def __init__(
        self,
        receiver: Port,
        name: str,
        *,
        say: Callable[[str], None],
        pause: Callable[[float], None] = time.sleep,
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        self._receiver = receiver
        self._name = name
        self._say = say
        self._pause = pause
        self._monotonic = monotonic
        self._has_taken = False
        self._first_refusals: list[tuple[str, Exception]] = []
        """Lines that were refused before any was taken. The fault may be theirs, or the set-up's."""

        self._refusals_in_a_row = 0
        self.line_count = 0
        """Lines that the receiver took."""

        self.refused_count = 0
        """Single lines that the receiver refused, and requests of which it refused a part."""

        self.alive_s = float("-inf")
        """The time at which the last request began that the receiver answered."""

        self._refusal_told_s = 0.0

    @property
    def break_count(self) -> int:
        """How often the receiver may have restarted."""
        return self._receiver.break_count

    def begin(self, requests: Sequence[Sequence[str]]) -> Future[None]:
        """Deliver the lines of each request in a thread. Wait for the result before the next call.

        An executor is not used: its thread would keep the process from ending while the receiver is away.
        """
        done: Future[None] = Future()

        def deliver_all() -> None:
            try:
                for lines in requests:
                    self.deliver(lines)
            except BaseException as error:  # noqa: BLE001
                done.set_exception(error)
            else:
                done.set_result(None)

        threading.Thread(target=deliver_all, name="delivery", daemon=True).start()
        return done

    def deliver(self, lines: Sequence[str]) -> None:
        """Send lines. Raise ConfigurationError if the receiver refuses them all, and has never taken any."""
        if not lines:
            return
        self._deliver(lines)
        if not self._has_taken:
            self._refuse_set_up()

    def probe(self) -> None:
        """Send one request without lines, to learn whether the receiver still runs."""
        began_s = self._monotonic()
        # InfluxDB 2 refuses an empty request. Any answer will do: a receiver that is away counts as a break.
        with suppress(NotTaken, Refused, TooLarge):
            self._receiver.post(b"")
        self.alive_s = began_s

    def wait_for_response(self) -> None:
        """Send requests without lines until the receiver takes or refuses one."""
        with suppress(Refused, TooLarge):
            self._post(b"")

    def disconnect(self) -> None:
        """End the connection. If the receiver ended it for being idle, that would count as a break."""
        self._receiver.close()

    def _deliver(self, lines: Sequence[str]) -> None:
        try:
            self._post("".join(lines).encode())
        except PartlyRefused as refusal:
            self._note_taken(len(lines))
            self._tell_refusal(str(refusal))
        except (Refused, TooLarge) as refusal:
            if len(lines) > 1:
                middle = len(lines) // 2
                self._deliver(lines[:middle])
                self._deliver(lines[middle:])
                return
            self._refusals_in_a_row += 1
            if not self._has_taken:
                self._first_refusals.append((lines[0], refusal))
                if self._refusals_in_a_row > REFUSALS_IN_A_ROW_MAX:
                    self._refuse_set_up()
                return
            if self._refusals_in_a_row > REFUSALS_IN_A_ROW_MAX:
                raise errors.ConfigurationError(
                    f"{self._name} refuses all readings since the last {REFUSALS_IN_A_ROW_MAX}: {refusal}"
                ) from refusal
            self._tell_refusal(f"{lines[0].strip()}: {refusal}")
        else:
            self._note_taken(len(lines))

    def _refuse_set_up(self) -> NoReturn:
        _, refusal = self._first_refusals[0]
        raise errors.ConfigurationError(f"{self._name} refuses readings: {refusal}") from refusal

    def _note_taken(self, count: int) -> None:
        for line, refusal in self._first_refusals:
            self._tell_refusal(f"{line.strip()}: {refusal}")
        self._first_refusals.clear()
        self._has_taken = True
        self._refusals_in_a_row = 0
        self.line_count += count

    def _post(self, content: bytes) -> None:
        """Send the lines until the receiver either accepts or refuses them."""
        delay_s = RetryDelay(PAUSE_S_MIN, PAUSE_S_MAX)
        began_s = None
        while True:
            asked_s = self._monotonic()
            try:
                self._receiver.post(content)
            except (Refused, TooLarge):
                self.alive_s = asked_s
                self._tell_end(began_s)
                raise
            except NotTaken as trouble:
                if began_s is None:
                    began_s = self._monotonic()
                    self._say(f"{self._name} takes no readings: {trouble}. They wait in the cluster.")
                wait_s = max(trouble.retry_after_s, delay_s.take() * random.uniform(0.5, 1.0))
                self._pause(min(wait_s, 10 * PAUSE_S_MAX))
            else:
                self.alive_s = asked_s
                self._tell_end(began_s)
                return

    def _tell_end(self, began_s: float | None) -> None:
        if began_s is not None:
            self._say(f"{self._name} takes readings again, after {self._monotonic() - began_s:.0f} s")

    def _tell_refusal(self, text: str) -> None:
        self.refused_count += 1
        now_s = self._monotonic()
        if self.refused_count <= REFUSALS_SHOWN:
            self._say(f"{self._name} refuses readings for good: {text}")
        elif now_s >= self._refusal_told_s + REFUSAL_INTERVAL_S:
            self._say(f"{self._name} refuses readings for good, {self.refused_count:,} times so far: {text}")
        else:
            return
        self._refusal_told_s = now_s
        if self.refused_count == REFUSALS_SHOWN:
            self._say("further refusals are counted, and one is shown every ten minutes")
