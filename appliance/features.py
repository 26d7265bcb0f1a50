"""Feature levels: what every member of a cluster understands, so that versions can be mixed during an upgrade.

Invariant: an operation, an entry or a frame that needs level N is used only once the replicated state says N. It says
N only after every member has reported that its software knows N. A node whose software does not know the cluster's
level does not take part, because it would read entries differently.

A new kind of operation needs a line in REQUIRED and a higher LEVEL. A new form of entry or frame needs a level of its
own, which the code that creates it checks.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

FIRST: Final = 1
"""The level of a new cluster."""

DEFLATED_ENTRIES: Final = 2
"""Entries may be compressed with deflate: see state/entry.py."""

ROLL_UPS_OUTLIVE: Final = 3
"""The state records which readings retention deleted from a series with roll-ups: see state/retention/policies.py."""

ALARMS: Final = 4
"""Readings can raise alarms: see state/alarms/table.py."""

SERIES_REFS: Final = 5
"""Writes may name series by ref: see state/write_operations.py."""

SEGMENTS: Final = 6
"""Checkpoints write readings of many series together: see tsdb/format/segments.py. Spans of readings can be deleted."""

CALENDAR_ROLL_UPS: Final = 7
"""Roll-ups may follow the calendar of a time zone: see state/retention/zones.py."""

ROLL_UP_ALLOWANCE: Final = 7
"""Roll-ups of one width do not count towards the limit on series: see tsdb/series/limit.py."""

PRESENT_READINGS: Final = 8
"""Alarms ignore readings of the future, and only new values end a silence: see tsdb/series/present_readings.py."""

PRODUCERS_PER_TOKEN: Final = 8
"""Each token has its own sequences of a producer: see state/producers.py."""

NODE_PROBLEMS: Final = 8
"""Alarm targets are told of problems of nodes: see state/alarms/node_problems.py."""

BATCHES: Final = 9
"""A write is one batch of any shape, and alarms judge each of its readings: see state/reading_writes.py."""

TEXT: Final = 9
"""Series may hold text."""

ORIGINS: Final = 9
"""Series keep the measurement, tags and field that wrote them: see names/origins.py."""

SHARED_ADDRESS: Final = 10
"""The cluster has settings, among them an address that one node holds."""

BROKER: Final = 10
"""The cluster keeps the users, retained messages and sessions of its MQTT broker."""

DESCRIPTIONS: Final = 11
"""The cluster keeps the names, rooms, units and kinds that the owner and discovery messages give to series."""

LOGINS: Final = 11
"""The cluster keeps the logins of browsers."""

REMINDERS: Final = 11
"""Alarms may repeat their notification, and targets may be e-mail, Telegram, Gotify or Pushover."""

BROKER_CALLS: Final = 12
"""Frames carry the owner's calls about clients and retained messages to the serving node."""

SERIES_RESERVE: Final = 12
"""Small families of series have a reserve beyond the limit: see tsdb/series/limit.py."""

IGNORE_RULES: Final = 12
"""The cluster keeps the MQTT topics that it does not store, and can delete a list of series."""

MQTT_MARKS: Final = 12
"""A series records that MQTT has created it, so that an ignore rule deletes no other."""

BOUNDED_SUMS: Final = 12
"""Origins, labels, last texts, producers, the globs of tokens and time zones have a limit on their total."""

COUNTED_DELETES: Final = 12
"""A delete of a span is refused after another that it has not seen: see tsdb/series/delete_counts.py."""

ADDRESS_PROBLEM: Final = 12
"""Alarm targets are told of a shared address that no node holds. An older leader would take it for a removed node."""

PAGE_KEYS: Final = 12
"""A login may need a secret of the page beside its cookie: see state/logins.py."""

SERIES_FEEDS: Final = 12
"""The cluster keeps the topics that feed series, and the limited users that retained messages: see mqtt/feeds.py."""

NUMBER_WORDS: Final = 12
"""Descriptions may have words for other numbers than 0 and 1."""

STATE_TOPIC_MARKERS: Final = 12
"""A discovery topic may store a state topic as a series without fields: see mqtt/discovery/topics.py."""

DISCOVERY_PREFIX: Final = 12
"""The settings may name another prefix of discovery topics."""

BACKUP_SETTINGS: Final = 12
"""The settings hold a schedule of backups, the time of the newest one, and the switch of its reminder."""

SILENT_DEVICES: Final = 12
"""A silence is judged by device, and `offline` and wills are no signs of life: see state/alarms/availability.py."""

EDITED_ALARMS: Final = 12
"""An alarm that is replaced keeps its mute. One that is replaced or deleted while it rings ends at MQTT targets."""

QUIET_HOURS: Final = 12
"""Alarms may have hours in which they send nothing: see state/alarms/quiet_hours.py."""

METER_ALARMS: Final = 12
"""Alarms may judge what a meter counted: see state/alarms/meter_window.py."""

ALARM_RESERVE: Final = 12
"""Small alarms have a reserve beyond the limits on watched series: see state/alarms/instance_table.py."""

SPOOL: Final = 12
"""A node merges what it took without a majority, and may acknowledge it alone: see ingest/spool/DESIGN.md."""

COPIES: Final = 13
"""An invite may make a member without a vote, or replace a member. A voter may give up its vote."""

STEADY_BROKER: Final = 13
"""Claims say which node serves the broker without a shared address, so it stays there: see node/serving/DESIGN.md."""

ORPHANED_ADDRESS: Final = 13
"""A node may be named for the broker while the shared address may still be another cluster's."""

CLOCK_PROBLEM: Final = 13
"""Alarm targets are told of a clock that is off. An older leader would never end that problem."""

LOG_TIMES: Final = 13
"""The state keeps the newest and the highest time that the cluster has given: see state/log_times.py."""

CORRECTIONS: Final = 13
"""Series may have corrections, which readers and alarms apply: see state/corrections.py."""

LONG_GLITCHES: Final = 13
"""An alarm on a meter takes back a fall or rise that one step undoes within seven days."""

TIME_MEAN_ROLL_UPS: Final = 13
"""The roll-up of a series with uneven readings has a fifth series, of means weighted by time."""

JOURNAL_RING: Final = 13
"""Small commits go to a ring in front of the journal, in directory format 2: see storage/DESIGN.md."""

VIEWS_AND_PRICES: Final = 13
"""The cluster keeps saved views and the prices of meters: see state/descriptions/."""

DEVICE_CHANGES: Final = 13
"""The cluster keeps hints and replacements of devices: see state/descriptions/device_changes.py."""

FORMER_DESCRIPTIONS: Final = 13
"""A series keeps its unit after its discovery message: see devices/former.py."""

ROLL_UP_UNITS: Final = 13
"""The unit and the owner's kind of a deleted series stay with its roll-ups: see state/descriptions/owner.py."""

CHECKED_MERGES: Final = 13
"""A merge of a spool is refused if it would overtake a new reading: see state/broker/latest_times.py."""

SHARED_COMMITS: Final = 13
"""Forwarded writes say how long they may wait on the leader: see node/writes/sharing.py."""

SKIPPED_HASHES: Final = 13
"""A node tells the others that it will not hash an entry: see node/integrity/verification.py."""

RETENTION_CLOCK: Final = 14
"""Retention has a time of its own, and the owner can confirm the cluster's: see state/retention/clock.py."""

GUARDED_DROPS: Final = 14
"""A drop waits for the roll-ups of late history, and leaves what an alarm needs: see state/retention/policies.py."""

LINK_RECORDS: Final = 14
"""Each node records how far it was at its last link to a peer: see node/membership/divergence.py."""

BACKUP_CLUSTER_IDS: Final = 14
"""The record of the last backup has its cluster's id: see node/recovery/last_backup.py."""

TERM_ENDS: Final = 14
"""The state keeps the last entry of each past term: see state/term_ends.py."""

ORDERED_MERGES: Final = 14
"""A spool's merge is refused if it has not seen the one before it: see ingest/spool/DESIGN.md."""

METER_KINDS: Final = 14
"""A meter may have a declared kind, and alarms count as readers do: see state/alarms/meter_window.py."""

INCREASE_ROLL_UPS: Final = 14
"""The roll-up of a meter has two more series, of what it counted: see tsdb/query/stored_increases.py."""

BROKER_PORTS: Final = 14
"""Claims say whether a node can open the broker's ports, and one that can is preferred: see node/serving/DESIGN.md."""

IMPORTED_HISTORY: Final = 14
"""Alarms ignore imported readings that are older than a week: see state/reading_writes.py."""

TOLD_MARKS: Final = 14
"""The state keeps what the targets were told of each problem: see node/alarms/told_marks.py."""

LEVEL: Final = 14
"""The highest level that this version knows."""

REQUIRED: Final[Mapping[str, int]] = {
    "write_listed": SERIES_REFS,
    "write_one": SERIES_REFS,
    "write_batch": BATCHES,
    "delete_readings": SEGMENTS,
    "delete_listed_series": IGNORE_RULES,
    "set_zone": CALENDAR_ROLL_UPS,
    "confirm_time": RETENTION_CLOCK,
    "change_logins": LOGINS,
    "change_settings": SHARED_ADDRESS,
    "set_alarm": ALARMS,
    "delete_alarm": ALARMS,
    "set_alarm_target": ALARMS,
    "delete_alarm_target": ALARMS,
    "mute_alarm": ALARMS,
    "turn_alarms": ALARMS,
    "take_notices": ALARMS,
    "close_notices": ALARMS,
    "report_node": NODE_PROBLEMS,
    "change_broker": BROKER,
    "set_discovery": DESCRIPTIONS,
    "set_owner_fields": DESCRIPTIONS,
    "set_feeds": SERIES_FEEDS,
    "change_views": VIEWS_AND_PRICES,
    "set_prices": VIEWS_AND_PRICES,
    "change_corrections": CORRECTIONS,
    "set_device_change": DEVICE_CHANGES,
}
"""The level that each kind of operation (a field of Operation.kind) needs. Kinds that are not listed need FIRST."""

assert FIRST <= LEVEL
assert all(FIRST < level <= LEVEL for level in REQUIRED.values())
