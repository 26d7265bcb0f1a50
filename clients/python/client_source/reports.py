"""Tells the program or the log about readings that will not be stored."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple, Union

from client_source.columns import Column, count_of
from client_source.limits import REPEAT_S
from client_source.series import lines_of
from client_source.transport import Forbidden, Refused

log = logging.getLogger("raftberry_client")


class Loss(NamedTuple):
    subject: str
    text: str
    readings: int
    columns: Sequence[Column] = ()


OnReport = Callable[[str, int, Sequence[Column], Union[BaseException, None]], None]
"""Takes a message, the number of readings, those of them that are known, and the node's error if they were refused."""


class Reports:
    """Counts the readings that will not be stored, and tells the program or the log. Thread-safe."""

    def __init__(self, logger: logging.Logger, on_report: OnReport | None = None) -> None:
        self.readings = self.count = 0
        self._logger = logger
        self._on_report = on_report
        self._lock = threading.RLock()
        self._quiet_until_s: dict[str, float] = {}
        self._unlogged: dict[str, tuple[int, str]] = {}
        """For each subject, the number of reports that the log has not shown, and the last of them."""

    def refused(self, columns: Sequence[Column], error: Refused) -> None:
        how = "for now" if isinstance(error, Forbidden) else "permanently"
        example = next(lines_of(columns)).decode().strip()
        text = f"refused {how}: {counted(count_of(columns))} such as {example}: {error}"
        self._report(f"{how} {columns[0].series!r}", text, count_of(columns), columns, error.__cause__)

    def lost(self, subject: str, text: str, count: int, columns: Sequence[Column] = ()) -> None:
        self._report(subject, text, count, columns, None)

    def warn(self, subject: str, text: str) -> None:
        """Log a lasting trouble, once a minute."""
        if self._is_due(subject):
            self._logger.warning("%s", text)

    def log_omitted(self, *, is_last: bool = False) -> None:
        """Sum up the reports that the log has not shown, for each subject whose minute is over."""
        with self._lock:
            now_s = time.monotonic()
            self._quiet_until_s = {
                subject: end_s for subject, end_s in self._quiet_until_s.items() if end_s > now_s
            }
            due = [subject for subject in self._unlogged if is_last or self._is_due(subject)]
            omitted = [self._unlogged.pop(subject) for subject in due]
        for count, text in omitted:
            self._logger.error(
                "%s not stored. The last report: %s", counted(count, "is", "are", kind="more "), text
            )

    def _report(
        self, subject: str, text: str, count: int, columns: Sequence[Column], cause: BaseException | None
    ) -> None:
        with self._lock:
            self.readings += count
            self.count += 1
            is_omitted = self._on_report is None and (subject in self._unlogged or not self._is_due(subject))
            if is_omitted:
                self._unlogged[subject] = self._unlogged.get(subject, (0, ""))[0] + count, text
        if self._on_report is not None:
            self._on_report(text, count, columns, cause)
        elif not is_omitted:
            self._logger.error("%s", text)

    def _is_due(self, subject: str) -> bool:
        with self._lock:
            if time.monotonic() < self._quiet_until_s.get(subject, 0.0):
                return False
            self._quiet_until_s[subject] = time.monotonic() + REPEAT_S
            return True


def counted(count: int, singular: str = "", plural: str = "", *, kind: str = "") -> str:
    """Return a number of readings with a verb that agrees, such as `1 reading is` or `2 refused readings are`."""
    words = f"reading {singular}" if count == 1 else f"readings {plural}"
    return f"{count} {kind}{words}".rstrip()
