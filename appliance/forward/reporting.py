"""Tells the user what happens to the readings, and keeps the counts from which the status is made."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from itertools import islice
from typing import Final

from msgspec import Struct
from msgspec.structs import asdict

from appliance.forward.delivery import Outcome, Skipped
from appliance.forward.lines import Unfit
from appliance.forward.marks import SeriesKey
from appliance.forward.pacing import RefusedSeries
from appliance.forward.receiver import Failure, Rejection
from appliance.forwarding import NAMED_SERIES_MAX, SECRET_ADVICE, Cause, ForwardStatus, cause_text
from appliance.limits import MIB
from appliance.util.bounded_cache import BoundedCache
from appliance.util.plural import counted

REFUSALS_SHOWN: Final = 10
"""The number of messages of one kind that are all shown. Later ones are rate-limited, to keep the log readable."""

REFUSAL_INTERVAL_S: Final = 600.0
"""The time between two messages of one kind, after the first REFUSALS_SHOWN."""

COUNTED_BYTES_MAX: Final = 8 * MIB
COUNTED_LINE_BYTES: Final = 200
"""The memory for the hashes of the last refused lines, and that of one."""

RESEND_ADVICE: Final = "When you have fixed the cause, send them again with --from TIME"


class Totals(Struct):
    """The fields of ForwardStatus that outlast a process."""

    last_success_unix_nano: int = 0
    waiting_since_unix_nano: int = 0
    refused_count: int = 0
    last_refused_unix_nano: int = 0
    lost_count: int = 0
    last_lost_unix_nano: int = 0
    not_sent_count: int = 0
    refusal_causes: tuple[str, ...] = ()
    earliest_refused_time: int = 0
    resent_unix_nano: int = 0


class _RateLimit:
    """Counts events, and lets the first few and then one now and then be shown."""

    def __init__(self) -> None:
        self.count = 0
        self._shown_s = 0.0

    def allows(self, now_s: float) -> bool:
        self.count += 1
        if self.count > REFUSALS_SHOWN and now_s < self._shown_s + REFUSAL_INTERVAL_S:
            return False
        self._shown_s = now_s
        return True


class Reporter:
    """The messages and counts of one run."""

    def __init__(
        self,
        receiver: str,
        *,
        say: Callable[[str], None],
        quotes_receiver: bool,
        monotonic: Callable[[], float],
        time_ns: Callable[[], int],
    ) -> None:
        """Begin a run. Only with `quotes_receiver` do messages have the receiver's words, which may repeat a secret."""
        self.receiver = receiver
        self.say = say
        self._quotes_receiver = quotes_receiver
        self._monotonic = monotonic
        self._time_ns = time_ns
        self.totals = Totals()
        self.sent_count = self.refused_count = 0
        self.mendable_count = 0
        """The readings that were refused in this run for another cause than the receiver's retention."""

        self.failure: Failure | None = None
        self._failing_since: tuple[float, int] | None = None
        self._last_refusal: Failure | None = None
        self._last_refusal_ns = 0
        self._counted: BoundedCache[int, bool] = BoundedCache(COUNTED_BYTES_MAX)
        """The lines that count as refused already. They come again with unproven readings, or in a merged mark."""

        self._refusals = _RateLimit()
        self._series_changes = _RateLimit()
        self._losses = _RateLimit()
        self._lost_count = 0
        self._left_out: Counter[Unfit] = Counter()

    def continue_from(self, stored: ForwardStatus) -> None:
        self.totals = Totals(**{name: getattr(stored, name) for name in Totals.__struct_fields__})
        if stored.refusal_causes and (cause := Cause.__members__.get(stored.refusal_causes[-1].upper())):
            self._last_refusal, self._last_refusal_ns = Failure(cause), stored.last_refused_unix_nano

    def sends_again(self, start_ns: int) -> None:
        """Record that the readings from this time on wait again. That may include all refused ones."""
        totals = self.totals
        if totals.refused_count and start_ns <= totals.earliest_refused_time:
            totals.refusal_causes, totals.resent_unix_nano = (), self._time_ns()

    def stored_totals(self) -> ForwardStatus:
        return ForwardStatus(**asdict(self.totals))

    def reason(self, rejection: Rejection) -> str:
        return str(rejection if self._quotes_receiver else rejection.failure)

    def failed(self, trouble: Rejection) -> None:
        self.failure = trouble.failure
        if self._failing_since is None:
            self._failing_since = self._monotonic(), self._time_ns()
            advice = f"; {SECRET_ADVICE}" if trouble.failure.cause is Cause.SECRET_REFUSED else ""
            self.say(
                f"{self.receiver} takes no readings: {self.reason(trouble)}{advice}. They wait in the cluster."
            )

    def answered(self, outcome: Outcome) -> None:
        """Record an attempt whose lines the receiver has judged."""
        if self._failing_since is not None:
            away_s = self._monotonic() - self._failing_since[0]
            verb = "takes readings" if outcome.line_count or not outcome.refused else "answers"
            self.say(f"{self.receiver} {verb} again, after {away_s:.0f} s")
        self.failure = self._failing_since = None
        if outcome.line_count:
            self.sent_count += outcome.line_count
            self.totals.last_success_unix_nano = self._time_ns()
        if outcome.rounded_count:
            self._count_unfit(Counter({Unfit.ROUNDED: outcome.rounded_count}), "a series of floats there")
        for skipped in outcome.skipped:
            self._skipped(skipped)
        if refusals := [*(one.refusal for one in outcome.skipped), *outcome.refused.values()]:
            self._last_refusal, self._last_refusal_ns = refusals[-1].failure, self._time_ns()

    def series_refused(self, key: SeriesKey, refusal: Rejection) -> None:
        if self._series_changes.allows(self._monotonic()):
            self.say(
                f"{self.receiver} refuses all readings of {_name(key)}: {self.reason(refusal)}. "
                "They wait in the cluster, and the other series continue."
            )

    def series_taken(self, key: SeriesKey) -> None:
        if self._series_changes.allows(self._monotonic()):
            self.say(f"{self.receiver} takes the readings of {_name(key)} again")

    def lost(self, count: int, key: SeriesKey | None = None) -> None:
        self._lost_count += count
        self.totals.lost_count += count
        self.totals.last_lost_unix_nano = self._time_ns()
        if self._losses.allows(self._monotonic()):
            text = f"dropped or deleted before they were sent: {counted(count, spec=',')}"
            text += f" of {_name(key)}" if key else ""
            self.say(text if count == self._lost_count else f"{text}, and {self._lost_count:,} in all")

    def left_out(self, by_series: Mapping[SeriesKey, Counter[Unfit]]) -> None:
        for key, counts in by_series.items():
            self._count_unfit(+counts, _name(key))

    def _count_unfit(self, counts: Counter[Unfit], where: str) -> None:
        for unfit in counts.keys() - self._left_out.keys():
            self.say(f"a reading counts as not sent if it is {unfit.value}: first in {where}")
        self._left_out.update(counts)
        self.totals.not_sent_count += counts.total()

    def caught_up(self, *, has_refused_series: bool) -> None:
        others = " but those of refused series" if has_refused_series else ""
        missing = self._left_out.total() + self.refused_count
        rest = (
            f", except at least {missing:,} that the receiver cannot hold or has refused" if missing else ""
        )
        self.say(f"all stored readings{others} were sent, {self.sent_count:,} in this run{rest}")

    def summarise(self) -> None:
        for unfit, count in self._left_out.items():
            self.say(f"readings not sent for being {unfit.value}: {count:,}")
        if self._refusals.count:
            self.say(f"readings that the receiver permanently refused: at least {self.refused_count:,}")
        elif causes := "; ".join(map(cause_text, self.totals.refusal_causes)):
            self.say(
                f"the receiver lacks readings that it refused in earlier runs: {causes}. {RESEND_ADVICE}"
            )
        if self._lost_count:
            self.say(f"readings that were dropped or deleted before they were sent: {self._lost_count:,}")

    def refusal_of(self, refused: Mapping[SeriesKey, RefusedSeries]) -> str:
        """Describe the series that are refused whole."""
        by_reason: dict[str, list[str]] = {}
        for key, series in islice(refused.items(), NAMED_SERIES_MAX):
            by_reason.setdefault(self.reason(series.refusal), []).append(_name(key))
        facts = [
            f"{self.receiver} refuses readings: {reason}. Those of {', '.join(names)} wait for the next run"
            for reason, names in by_reason.items()
        ]
        if len(refused) > NAMED_SERIES_MAX:
            facts.append(f"so do those of {len(refused) - NAMED_SERIES_MAX:,} more series")
        return "; ".join(facts)

    def status(self, waiting_count: int, refused: Mapping[SeriesKey, RefusedSeries]) -> ForwardStatus:
        totals = self.totals
        totals.waiting_since_unix_nano = (
            (totals.waiting_since_unix_nano or self._time_ns()) if waiting_count else 0
        )
        oldest = next(iter(refused.values()), None)
        failure = self.failure or self._last_refusal
        return ForwardStatus(
            **asdict(self.totals),
            waiting_count=waiting_count,
            cause=failure.cause.name.lower() if failure else "",
            status_code=failure.status if failure else 0,
            failed_unix_nano=self._failing_since[1] if self._failing_since else self._last_refusal_ns,
            is_failing=self.failure is not None,
            refused_series_count=len(refused),
            refused_series=_first_names(refused),
            refused_series_causes=tuple(
                one.refusal.failure.cause.name.lower() for one in islice(refused.values(), NAMED_SERIES_MAX)
            ),
            refusal_status_code=oldest.refusal.failure.status if oldest else 0,
        )

    def _skipped(self, skipped: Skipped) -> None:
        new = [one for one in map(hash, skipped.lines) if not self._counted.get(one)]
        new_count = skipped.count - (len(skipped.lines) - len(new))
        if new_count <= 0:
            return
        # A partial write does not say which lines it has refused. More than their number would hide later refusals.
        for one in new[:new_count]:
            self._counted.put(one, True, COUNTED_LINE_BYTES)
        self.refused_count += new_count
        totals, cause = self.totals, skipped.refusal.failure.cause
        if cause is not Cause.BEYOND_RETENTION:
            self.mendable_count += new_count
        if not totals.refusal_causes or skipped.first_ns < totals.earliest_refused_time:
            totals.earliest_refused_time = skipped.first_ns
        name = cause.name.lower()
        totals.refusal_causes = (*(one for one in totals.refusal_causes if one != name), name)
        totals.refused_count += new_count
        totals.last_refused_unix_nano = self._time_ns()
        if not self._refusals.allows(self._monotonic()):
            return
        reason = self.reason(skipped.refusal)
        text = f"{skipped.lines[0].strip()}: {reason}" if len(skipped.lines) == 1 else reason
        count = self._refusals.count
        times = f", {count:,} times so far" if count > REFUSALS_SHOWN else ""
        self.say(f"{self.receiver} permanently refuses readings{times}: {text}")
        if count == REFUSALS_SHOWN:
            self.say("further refusals are counted, and one is shown every ten minutes")


def _name(key: SeriesKey) -> str:
    return f"{key[0]}/{key[1]}"


def _first_names(refused: Mapping[SeriesKey, RefusedSeries]) -> tuple[str, ...]:
    return tuple(map(_name, islice(refused, NAMED_SERIES_MAX)))
