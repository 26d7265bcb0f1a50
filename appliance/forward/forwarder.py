"""Builds one forwarder from its settings, and runs it. Both `forward` and `auto-forward` start here."""

from __future__ import annotations

import json
import math
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import closing, suppress
from functools import partial
from typing import Final
from urllib.parse import quote

from msgspec import Struct

from appliance import errors
from appliance.forward.delivery import Lines, Outcome, deliver
from appliance.forward.forwarding import Forwarding, Options
from appliance.forward.keys import (
    MARKED,
    Keys,
    claim_name,
    destination_key,
    find_head,
    find_name,
    stored_value,
)
from appliance.forward.lines import Dialect, DialectUnknown, LineFormat
from appliance.forward.node_outages import is_outage, wait_for_cluster
from appliance.forward.old_position import OldHead, continue_position
from appliance.forward.position import Listing, Position
from appliance.forward.receiver import Connect, Receiver, ReceiverConnection
from appliance.forward.reporting import Reporter
from appliance.forward.source import Selection, Source, cluster_id_of
from appliance.forward.untagged import settle_untagged
from appliance.forward.written_lines import WrittenLineFormat
from appliance.forward.written_origins import WrittenOrigins
from appliance.forwarding import KEY_PREFIX, ForwardStatus
from appliance.names.sites import REACHES_SUFFIX, Site
from appliance.times.nanoseconds import TIME_MAX
from raftberry.v1.forward_marks_pb2 import ForwardPosition
from raftberry_grpc.connection import Connection

RETRY_S: Final = 60.0
"""The pause after a full store has refused a key."""


class Settings(Struct, frozen=True):
    """Which readings go where, and in what form."""

    receiver: Receiver
    selection: Selection = Selection()
    tags: dict[str, str] = {}
    as_written: bool = False
    raw: bool | None = None
    """None: a new position is corrected, and an existing one stays as it is."""

    @property
    def corrects_new_position(self) -> bool:
        return not (self.raw or self.as_written)

    @property
    def default_name(self) -> str:
        return quote(f"{self.receiver.host}:{self.receiver.port}", safe=":")

    @property
    def destination(self) -> str:
        """The text that two forwardings of one name must share to use one position. It is stored, and has no secret."""
        choices = [self.receiver.database, self.selection.sensor, self.selection.metric, self.tags]
        return json.dumps([*choices, "as written"] if self.as_written else choices, sort_keys=True)

    def site(self, cluster_id: str, *, is_unattended: bool) -> Site:
        """Return how the cluster introduces itself to another.

        Its tags are its name. Without them, it needs one only where no database tells it from other sites. A copy by
        hand without a tag is a move, and joins the series that are there.
        """
        name = ""
        if self.tags:
            name = ",".join(
                f"{tag}={value}".removeprefix("site=") for tag, value in sorted(self.tags.items())
            )
        elif is_unattended and not self.receiver.names_database:
            name = cluster_id
        return Site(cluster_id, self.selection.sensor, self.selection.metric, name)


class _Stopped(Exception):
    """Ends a run from within a wait."""


class Forwarder:
    """One run of forwarding to one receiver. Any thread may use all but `run`."""

    def __init__(
        self,
        connection: Connection,
        settings: Settings,
        options: Options,
        keys: Keys,
        *,
        name: str | None = None,
        position_id: int | None = None,
        say: Callable[[str], None],
        connect: Connect | None = None,
    ) -> None:
        """Prepare a run. position_id: that of a receiver of `auto-forward`."""
        self._position_id = position_id
        self._connection = connection
        self._settings = settings
        self._keys = keys
        self.position_name = name or settings.default_name
        """The name of its position, once that is loaded. It has a suffix if the name belongs to another destination."""

        self._say = say
        self._options = options
        self._site = settings.site(cluster_id_of(connection), is_unattended=options.is_unattended)
        self._receiver = ReceiverConnection(settings.receiver, connect, self._site)
        self._stored_reaches: str | None = None
        self._unstored: dict[str, bytes] = {}
        """The keys that are yet to be stored, in this order."""

        self._retry_s = -math.inf
        self._has_news = threading.Event()
        self._is_stopped = threading.Event()
        self._sender: threading.Thread | None = None
        self.forwarding: Forwarding | None = None
        """The running loop, once the position is loaded."""

    def stop(self) -> None:
        """Let `run` confirm what has arrived, and return."""
        self._is_stopped.set()
        self._has_news.set()

    def run(self) -> None:
        """Forward until done or stopped. A lasting run waits out the cluster's outages after its start."""
        try:
            with suppress(_Stopped), closing(self._build()) as forwarding:
                self.forwarding = forwarding
                self._repeat_steps(forwarding)
                forwarding.finish()
        finally:
            # A request that is under way may take a minute, and owns the connection meanwhile.
            if self._sender is None or not self._sender.is_alive():
                self._receiver.close()

    def _repeat_steps(self, forwarding: Forwarding) -> None:
        try:
            while True:
                self._check_stop()
                try:
                    self._has_news.clear()
                    wait_s = forwarding.step()
                    self._note_reaches()
                    self._store_keys()
                    if forwarding.is_done():
                        return
                    self._check_stop()
                    self._has_news.wait(wait_s)
                except errors.RaftberryError as error:
                    if self._options.is_once or not is_outage(error):
                        raise
                    wait_for_cluster(self._connection, error, say=self._say, check_stop=self._check_stop)
        except errors.ConditionFailed:
            # The position belongs to another process now.
            raise
        except (_Stopped, errors.RaftberryError):
            with suppress(errors.RaftberryError):
                forwarding.confirm_all()
            raise

    def _note_reaches(self) -> None:
        """Let all nodes know the clusters that the readings arrive at, so that they refuse readings from those."""
        reaches = self._receiver.reaches
        if reaches is None or reaches == self._stored_reaches or not self._options.is_unattended:
            return
        key = self._key(REACHES_SUFFIX)
        if key in self._unstored or (stored_value(self._keys, key) or b"") != reaches.encode():
            self._unstored[key] = reaches.encode()
        self._stored_reaches = reaches

    def _key(self, suffix: str = "") -> str:
        return f"{KEY_PREFIX}{self.position_name}{suffix}"

    def _store_keys(self) -> None:
        """Store the keys that wait. If a full store refuses one, say so once and try later."""
        if time.monotonic() < self._retry_s:
            return
        try:
            for key, value in list(self._unstored.items()):
                self._keys.put(key, value)
                del self._unstored[key]
        except errors.Overloaded as error:
            if self._retry_s == -math.inf:
                self._say(
                    f"the position cannot be stored: {error}. Forwarding continues, and a restart repeats readings"
                )
            self._retry_s = time.monotonic() + RETRY_S

    def _check_stop(self) -> None:
        if self._is_stopped.is_set():
            raise _Stopped

    def _build(self) -> Forwarding:
        settings, options, say = self._settings, self._options, self._say
        try:
            self.position_name = claim_name(self._keys, self.position_name, settings.destination, say=say)
        except errors.Overloaded:
            self.position_name = find_name(self._keys, self.position_name, settings.destination)
            self._unstored[destination_key(self.position_name)] = settings.destination.encode()
        self._keep_site_name()
        line_format = self._line_format()
        # The position of auto-forward has no name that its owner knows.
        say(
            f"forwarding to {settings.receiver}"
            + ("" if options.is_unattended else f" as {self.position_name}")
        )
        reporter = Reporter(
            str(settings.receiver),
            say=say,
            quotes_receiver=not options.is_unattended,
            monotonic=time.monotonic,
            time_ns=time.time_ns,
        )
        source = Source(self._connection, settings.selection)
        position, listing = self._open_position(source, reporter)
        listing = self._follow_raw_option(position, listing)
        source.is_corrected = listing.head.is_corrected
        if listing.has_hidden_roll_ups:
            selection = settings.selection
            say(
                "no roll-ups are sent for dropped readings: "
                f"the token may not read {selection.sensor}/{selection.roll_up_glob}"
            )
        send = partial(self._deliver, line_format)
        return Forwarding(source, position, listing, send, line_format, reporter, options)

    def _open_position(self, source: Source, reporter: Reporter) -> tuple[Position, Listing]:
        """Return the position with all its marks. Begin it, or continue an old one, if the cluster has none."""
        selection, start_ns = source.selection, self._options.start_ns
        name = self.position_name if self._position_id is None else None
        asked = ForwardPosition(
            name=name, id=self._position_id, sensor=selection.sensor, metric=selection.metric
        )
        position = Position(self._connection, asked, time.monotonic())
        head = find_head(self._keys, self.position_name)
        try:
            if isinstance(head, OldHead):
                listing = self._continue_old(head, position, source)
            else:
                if head is None:
                    position.add_marks(
                        start_ns, is_new=True, is_corrected=self._settings.corrects_new_position
                    )
                elif start_ns is not None:
                    position.add_marks(start_ns, is_new=False)
                listing = position.list()
        except errors.NotFound:
            self._say("the cluster no longer has this position: all stored readings are sent again")
            position.add_marks(None, is_new=True, is_corrected=self._settings.corrects_new_position)
            listing = position.list()
        reporter.continue_from(ForwardStatus.of(listing.head.confirmed.totals))
        if head != MARKED or start_ns is not None:
            self._unstored[self._key()] = MARKED
        self._store_keys()
        if isinstance(head, OldHead) and not self._unstored:
            for key in [
                key for suffix in ("/parts/", "/times/") for key in self._keys.list(self._key(suffix))
            ]:
                self._keys.delete(key)
        return position, listing

    def _follow_raw_option(self, position: Position, listing: Listing) -> Listing:
        """Switch the position between raw and corrected readings if the owner asks for it, and return all marks."""
        settings = self._settings
        if settings.raw is None or settings.as_written or settings.raw != listing.head.is_corrected:
            return listing
        # A node that cannot switch marks the readings from this time on instead, which are none.
        position.add_marks(TIME_MAX, is_new=False, is_corrected=not settings.raw)
        added = position.list()
        if added.head.is_corrected == settings.raw:
            self._say(
                "the readings go without their corrections until all nodes are upgraded and this starts again"
            )
        if not added.head.is_whole:
            added.marks.update(listing.marks)
        return added._replace(has_hidden_roll_ups=added.has_hidden_roll_ups or listing.has_hidden_roll_ups)

    def _continue_old(self, head: OldHead, position: Position, source: Source) -> Listing:
        """Confirm of a new position all that an old one has sent, and return the rest."""
        position.add_marks(None, is_new=True)
        listing = position.list()
        prefix = self._key("/parts/")
        parts = {key.removeprefix(prefix): value for key, value in self._keys.list(prefix).items()}
        marks, totals = continue_position(
            head,
            parts,
            source,
            listing.marks,
            listing.head.index,
            has_text=self._settings.as_written,
            check_stop=self._check_stop,
        )
        position.confirm(marks, totals, time.monotonic())
        position.note_progress()
        listing.head.confirmed.totals.CopyFrom(totals.message())
        listing.head.confirmed.removed_count = listing.head.removed_count
        if self._options.start_ns is not None:
            position.add_marks(self._options.start_ns, is_new=False)
            marks.update(position.list().marks)
        return listing._replace(marks=marks)

    def _keep_site_name(self) -> None:
        """Let a site that is named by its cluster's id keep the first one, because a restore changes the id."""
        if self._site.name != self._site.cluster_id:
            return
        key = self._key("/site")
        if name := stored_value(self._keys, key):
            self._receiver.introduce(self._site._replace(name=name.decode(errors="replace")))
        else:
            self._unstored[key] = self._site.name.encode()

    def _line_format(self) -> LineFormat:
        settings = self._settings
        if not settings.as_written:
            return LineFormat(settings.tags, self._dialect)
        sensor, metric = settings.selection.sensor, settings.selection.metric
        untagged, refused = settle_untagged(
            self._connection, self._keys, self.position_name, sensor, metric, say=self._say
        )
        self._unstored.update(refused)
        origins = WrittenOrigins(self._connection, sensor, metric)
        return WrittenLineFormat(
            settings.tags, self._dialect, origins.of, say=self._say, sensors=sensor, untagged=untagged
        )

    def _dialect(self) -> Dialect:
        if self._receiver.dialect is not None:
            return self._receiver.dialect
        if self._receiver.refuses_probes:
            # Only lines can show more. The databases with another dialect answer an empty request.
            return Dialect.INFLUXDB
        raise DialectUnknown

    def _deliver(self, line_format: LineFormat, lines: Lines, samples: Lines) -> Future[Outcome]:
        """Make an attempt in a thread. That of an executor would keep the process from ending while a request hangs."""
        may_be_raftberry = self._receiver.dialect in (None, Dialect.RAFTBERRY)
        integers = lines.keys() & line_format.integer_series if may_be_raftberry else set()
        done: Future[Outcome] = Future()
        done.add_done_callback(lambda _: self._has_news.set())

        def attempt() -> None:
            try:
                done.set_result(deliver(self._receiver, lines, samples, integers=integers))
            except BaseException as error:  # noqa: BLE001
                done.set_exception(error)

        self._sender = threading.Thread(target=attempt, name="delivery", daemon=True)
        self._sender.start()
        return done
