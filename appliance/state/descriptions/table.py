"""The table `descriptions`: the layers of descriptions, feeds, assignments, views and prices. Loop thread only."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import count
from typing import Final

from google.protobuf.message import DecodeError

from appliance.errors import CorruptData, InvalidArgument
from appliance.state.broker.record_set import RecordSet
from appliance.state.descriptions.assignments import AssignmentTable
from appliance.state.descriptions.device_changes import DeviceChangeTable
from appliance.state.descriptions.discovery import DiscoveryLayer
from appliance.state.descriptions.feeds import FeedTable
from appliance.state.descriptions.owner import OwnerLayer, WithRollUps
from appliance.state.descriptions.prices import PriceTable, check_prices
from appliance.state.descriptions.records import (
    ASSIGNMENT,
    ASSIGNMENTS_BEGINNING,
    DEVICE,
    DEVICE_CHANGE,
    FEED,
    FEEDS_BEGINNING,
    PRICES,
    SERIES,
    TABLE,
    TOPIC,
    VIEW,
    assignment_key,
    device_key,
    feed_key,
    prices_key,
    series_key,
    topic_key,
    view_key,
)
from appliance.state.descriptions.views import ViewTable, check_view
from appliance.state.record_format import check_format
from appliance.tsdb.series.table import SeriesTable
from raftberry.internal.v1 import command_pb2
from raftberry.internal.v1.descriptions_pb2 import (
    DescribedDevice,
    DescribedSeries,
    DiscoveryTopic,
    FeedsBeginning,
    PricesRecord,
    SeriesClaim,
    SeriesFeed,
    ViewRecord,
)

DESCRIPTION_KINDS: Final = (
    "set_discovery",
    "set_owner_fields",
    "set_feeds",
    "change_views",
    "set_prices",
    "set_device_change",
)

_KINDS: Final = (
    ASSIGNMENT,
    ASSIGNMENTS_BEGINNING,
    DEVICE,
    DEVICE_CHANGE,
    FEED,
    FEEDS_BEGINNING,
    PRICES,
    SERIES,
    TOPIC,
    VIEW,
)

_VERSIONS: Final = count(1)
"""The versions of all tables of this process, so that a table from a snapshot has a higher one."""


class DescriptionTable:
    """The stored layers. Other modules only read them."""

    def __init__(self, series: SeriesTable) -> None:
        self.records = RecordSet()
        self.discovery = DiscoveryLayer(self.records)
        self.owner = OwnerLayer(self.records, series)
        self.feeds = FeedTable(self.records)
        self.assignments = AssignmentTable(self.records)
        self.views = ViewTable(self.records)
        self.prices = PriceTable(self.records)
        self.changes = DeviceChangeTable(self.records, self.owner)
        self.version = next(_VERSIONS)
        """A number that rises with each operation on these layers or on a unit. It is not replicated."""

        self.edited_version = self.version
        """Like `version`, but not raised by discovery messages, which keep coming in a busy street."""

    def apply(self, operation: command_pb2.Operation) -> int:
        """Apply an operation. Return the number of topics, feeds or assignments that did not fit. Raises NotApplied."""
        if operation.HasField("change_views"):
            self.views.apply(operation.change_views)
            return 0
        if operation.HasField("set_prices"):
            self.prices.apply(operation.set_prices)
            return 0
        if operation.HasField("set_device_change"):
            self.changes.apply(operation.set_device_change)
            return 0
        if operation.set_feeds.claims:  # the stored name of series assignments
            return self.assignments.apply(operation.set_feeds.claims)
        if operation.HasField("set_feeds"):
            return self.feeds.apply(operation.set_feeds)
        if operation.HasField("set_discovery"):
            skipped_count = self.discovery.apply(operation.set_discovery)
            self.version = next(_VERSIONS)
            return skipped_count
        self.owner.apply(operation.set_owner_fields)
        self.changes.follow_hiding()
        self.raise_version()
        return 0

    def series_deleted(self, sensor: str, metric: str, with_roll_ups: WithRollUps) -> None:
        """Remove the owner's fields of the deleted series that two globs match. Roll-ups keep unit and kind."""
        if self.owner.series_count and self.owner.forget_matching(sensor, metric, with_roll_ups):
            self.raise_version()

    def raise_version(self) -> None:
        self.version = self.edited_version = next(_VERSIONS)

    def load(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        """Load the records of a checkpoint. Raises CorruptData, WrittenByNewer."""
        for key, record in records:
            where = f"store {TABLE} {key!r}"
            check_format(TABLE, key, record, is_key_known=key[:1] in _KINDS)
            try:
                own_key = self._load(key, record)
            except (DecodeError, InvalidArgument) as error:
                raise CorruptData(where, f"{error}; rebuild this node from its peers") from error
            if own_key != key:
                raise CorruptData(
                    where, "the record belongs to another key; rebuild this node from its peers"
                )
            self.records.put(key, record)
        self.records.take_changes()
        self.changes.follow_hiding()
        self.changes.retired.take_changed()

    def _load(self, key: bytes, record: bytes) -> bytes:
        """Load one record. Return the key that it must have."""
        kind = key[:1]
        if kind == DEVICE_CHANGE:
            return self.changes.load(key, record[1:])
        if kind == TOPIC:
            topic = DiscoveryTopic.FromString(record[1:])
            self.discovery.load(topic, record)
            return topic_key(topic.topic)
        if kind == FEED:
            feed = SeriesFeed.FromString(record[1:])
            self.feeds.put(feed)
            return feed_key((feed.sensor, feed.metric))
        if kind == FEEDS_BEGINNING:
            self.feeds.first_ref = FeedsBeginning.FromString(record[1:]).first_ref
            return FEEDS_BEGINNING
        if kind == ASSIGNMENT:
            assignment = SeriesClaim.FromString(record[1:])
            self.assignments.put(assignment)
            return assignment_key((assignment.sensor, assignment.metric))
        if kind == ASSIGNMENTS_BEGINNING:
            self.assignments.first_ref = FeedsBeginning.FromString(record[1:]).first_ref
            return ASSIGNMENTS_BEGINNING
        if kind == VIEW:
            view = ViewRecord.FromString(record[1:])
            check_view(view)
            self.views.put(view)
            return view_key(view.name)
        if kind == PRICES:
            meter = PricesRecord.FromString(record[1:])
            check_prices(meter)
            self.prices.put(meter)
            return prices_key((meter.sensor, meter.metric))
        if kind == DEVICE:
            device = DescribedDevice.FromString(record[1:])
            self.owner.load_device(device, record)
            return device_key(device.device)
        series = DescribedSeries.FromString(record[1:])
        self.owner.load_series(series, record)
        return series_key((series.sensor, series.metric))
