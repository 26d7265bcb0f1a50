"""Every limit, with its unit and its reason. Relations between limits are asserted at the end.

Limits that an operator may set are defaults here, and options of the floor that uses them.
"""

from __future__ import annotations

from typing import Final

KIB: Final = 1 << 10
MIB: Final = 1 << 20
GIB: Final = 1 << 30

NAME_BYTES_MAX: Final = 200
"""The longest name of a sensor, metric, key or producer. With its prefix, it fits an LMDB key (511 bytes)."""

SCOPE_BYTES_MAX: Final = 2 * NAME_BYTES_MAX + 1
"""The longest glob in a token's rights: a sensor, a slash and a metric."""

MESSAGE_BYTES_MAX: Final = 4 * MIB
"""The largest gRPC message from a client: gRPC's own default."""

READINGS_PER_REQUEST_MAX: Final = 200_000
"""The limit keeps a request below MESSAGE_BYTES_MAX, and the event loop free: decoding 200,000 columns takes about 1
ms."""

SERIES_PER_REQUEST_MAX: Final = 10_000
"""Each series costs a dictionary look-up and a header."""

TEXT_BYTES_MAX: Final = KIB
"""The longest text in a reading."""

TEXTS_PER_REQUEST_MAX: Final = 10_000
"""The most different texts in one write. Every node hashes each of them while it applies the write."""

LAST_TEXTS_OWN_BYTES: Final = 128
LAST_TEXTS_SHARED_BYTES: Final = 8 * MIB
"""The size that the last text of each series may have, and the total size that all may have beyond that. Every node
keeps them in memory."""

ORIGINS_MAX: Final = 8
"""The most origins that a series keeps."""

ORIGIN_BYTES_MAX: Final = 4 * KIB
"""The largest origin: measurement, tags and field together."""

ORIGINS_PER_REQUEST_MAX: Final = 500
"""The origins that one call of an import adds. Every node applies them in one event-loop iteration."""

DATABASES_MAX: Final = 100
DATABASE_BYTES_MAX: Final = 100
"""The separated databases and retention policies, and the length of each name and prefix."""

ORIGINS_OWN_BYTES: Final = 256
ORIGINS_SHARED_BYTES: Final = 12 * MIB
"""The size of the origins that each series may have, and the total size that all series may have beyond that."""

ORIGINS_TOTAL_BYTES: Final = 32 * MIB
"""The total size of all origins, which every node keeps in memory."""

VALUE_BYTES_MAX: Final = 256 * KIB
"""The largest value of a key. Keys are for settings, not for files."""

KEYS_MAX: Final = 100_000
"""All keys are kept in memory."""

KEY_VALUE_BYTES_MAX: Final = 64 * MIB
"""The total size of keys and values, which are kept in memory."""

TRANSACTION_KEYS_MAX: Final = 128
"""The most conditions of a transaction, and the most keys that it changes. It is applied without yielding."""

TRANSACTION_BYTES_MAX: Final = MIB
"""The total size of the values in a transaction. On a slow link, all other writes wait behind its entry."""

SERIES_MAX: Final = 100_000
"""All series are kept in memory."""

SERIES_PER_RESERVED: Final = 10
"""For this number of series in SERIES_MAX, there is one more slot that only small families get. The limits on watched
series have such a reserve for small alarms.
"""

EXEMPT_SERIES_PER_SERIES: Final = 4
SERIES_WITH_ROLL_UPS_MAX: Final = (1 + EXEMPT_SERIES_PER_SERIES) * SERIES_MAX
"""The roll-ups of all series to one width do not count towards SERIES_MAX: see tsdb/series/limit.py."""

DELETED_PER_OPERATION_MAX: Final = 500
"""The number of series that one operation deletes by their names."""

POLICIES_MAX: Final = 1_000
"""Every policy is compared with each series."""

CORRECTIONS_MAX: Final = 5_000
"""Every node keeps all corrections in memory."""
CORRECTIONS_PER_SERIES_MAX: Final = 200
"""Each read of a series applies all of its corrections."""
CONTINUED_SERIES_MAX: Final = 16
"""The most series in a chain, in which each continues the one before."""

REPLACED_SERIES_MAX: Final = 500
"""The most series of a device that is replaced, and of the one that replaces it."""

DEVICE_CHANGES_MAX: Final = 250
DEVICE_CHANGES_BYTES_MAX: Final = 2 * MIB
"""The number and the total size of the applied changes of devices, which keep their steps for an undo."""
DEVICE_HINTS_MAX: Final = 50
DEVICE_HINT_BYTES_MAX: Final = 8 * KIB
"""The number of hints, and the size of one. MQTT messages cause them, so the oldest one is evicted."""

PREVIEWED_CORRECTIONS_MAX: Final = 16
"""The most corrections that one query may try without saving them."""

VIEWS_MAX: Final = 100
HOME_VIEWS_MAX: Final = 12
VIEW_SERIES_MAX: Final = 6
VIEW_NAME_BYTES_MAX: Final = 100
"""Saved charts: in all, on Home, the series of one, and its name. They bound the queries that a page makes."""

CLUSTER_NAME_BYTES_MAX: Final = 100
"""It begins the title of each notification, of which Pushover takes 250 characters."""

PRICED_METERS_MAX: Final = 100
PRICES_PER_METER_MAX: Final = 240
"""A new price each month for twenty years."""

ZONES_MAX: Final = 64
"""The number of time zones that policies have ever used. Each keeps a table of its offsets."""

ROLL_UPS_MAX: Final = 4
"""The number of roll-up widths in a policy. Each width adds four series per original series."""

ROLL_UP_WIDTH_MIN_NS: Final = 1_000_000_000
ROLL_UP_WIDTH_MAX_NS: Final = 366 * 86_400 * 1_000_000_000
KEEP_MIN_NS: Final = 60_000_000_000
"""The shortest time to keep readings. Below a minute, a clock's error would decide what is deleted."""

ALARM_RULES_MAX: Final = 100
"""Every new series is matched against the rules."""
ALARM_TARGETS_MAX: Final = 10
"""Each alarm event keeps a notification for each of its targets."""
ALARM_INSTANCES_MAX: Final = 10_000
"""The number of series or sensors that all alarm rules watch together. Checking all of them takes 3 ms."""

ALARM_METERS_MAX: Final = 200
"""The number of those series under a rule on a meter's count. Each takes about 1 KB, and 0.1 ms for a write."""

ALARM_EVENTS_MAX: Final = 1_000
"""The length of the alarm history. The oldest event is deleted first, with its messages even if they were never
sent."""

ALARM_TIME_MIN_NS: Final = 10 * 1_000_000_000
ALARM_TIME_MAX_NS: Final = 30 * 86_400 * 1_000_000_000
"""Limits of the time for which a series must be bad, or silent, before an alarm is raised."""

ALARM_REPEAT_MIN_NS: Final = 60 * 1_000_000_000
"""The shortest time between two reminders of an alarm. The longest is ALARM_TIME_MAX_NS."""

BROKER_CONNECTIONS_MAX: Final = 2_000
BROKER_PACKET_BYTES_MAX: Final = 1 * MIB
"""The largest MQTT packet. Zigbee2MQTT's list of devices can come near it."""

BROKER_FILTERS_PER_PACKET_MAX: Final = 2_000
"""The number of topic filters in one SUBSCRIBE or UNSUBSCRIBE. Home Assistant sends up to 500."""

BROKER_PROPERTIES_MAX: Final = 1_000
"""The number of properties in one MQTT packet. Only user properties can occur more than once."""

TOPIC_LEVELS_MAX: Final = 201
"""The number of levels in an MQTT topic or filter, as in Mosquitto."""

WILDCARD_LEVELS_MAX: Final = 25_000
"""The levels of all subscribed filters with + or #, where a common beginning counts once. A message may be compared
with all of them."""

RETAINED_MESSAGES_MAX: Final = 20_000
RETAINED_BYTES_MAX: Final = 32 * MIB
"""The total size of retained messages, which every node keeps in memory."""

PERSISTENT_SESSIONS_MAX: Final = 1_000
QUEUED_MESSAGES_MAX: Final = 10_000
"""The number of messages that wait for one MQTT session."""

QUEUED_BYTES_MAX: Final = 64 * MIB
"""The total size of the messages that wait for all MQTT sessions."""

BROKER_LISTED_MAX: Final = 1_000
"""The number of MQTT clients or retained messages in one page of a list."""

BROKER_DELETED_MAX: Final = 2_000
"""The number of retained messages that one call deletes. The command and the dashboard repeat the call."""

MQTT_USERS_MAX: Final = 1_000
MQTT_USERS_BYTES_MAX: Final = 512 * KIB
"""The total size of the broker's users with their password hashes and filters."""

MQTT_FILTERS_MAX: Final = 100
"""The number of topic filters in one list of the settings."""

MQTT_TEXT_BYTES_MAX: Final = 400
"""The size of a user's name, a password hash or a topic filter in the settings. A name must fit a key of the store."""

MQTT_IGNORED_BYTES_MAX: Final = 32 * KIB
"""The total size of the filters that are ignored, with their exceptions."""

MQTT_NAME_KEYS_MAX: Final = 8
MQTT_KEY_CHARACTERS_MAX: Final = 100
"""The number of keys that a declaration can give for the names of a topic, and the length of each."""

MQTT_CA_BYTES_MAX: Final = 32 * KIB

LABELS_MAX: Final = 32
LABEL_BYTES_MAX: Final = 200
UNIT_BYTES_MAX: Final = 40

LABEL_OVERHEAD_BYTES: Final = 100
LABELS_OWN_BYTES: Final = 512
LABELS_SHARED_BYTES: Final = 32 * MIB
"""The size of the labels that each series may have, and the total size that all series may have beyond that. A label
counts with its name, its value and the overhead."""

LABELS_TOTAL_BYTES: Final = 48 * MIB
"""The total size of all labels, which every node keeps in memory."""

DISPLAY_NAME_BYTES_MAX: Final = 200
"""The longest display name of a series or a device, and the longest name of a room."""

NUMBER_WORDS_MAX: Final = 32
"""The number of words that one series has for other numbers than 0 and 1."""

OWNER_DESCRIPTIONS_MAX: Final = 10_000
"""The number of series to which the owner gives fields, and the number of such devices."""

OWNER_DESCRIPTION_BYTES_MAX: Final = 2 * MIB
"""The total size of the owner's fields of series, and that of devices. Every node keeps them in memory."""

DISCOVERED_SERIES_MAX: Final = 20_000
"""The number of series that all discovery messages describe together."""

DISCOVERED_BYTES_MAX: Final = 4 * MIB
"""The total size of the descriptions from discovery messages. Every node keeps them in memory."""

DISCOVERY_TOPIC_BYTES_MAX: Final = KIB
"""The longest topic of a discovery message that is stored."""

FEEDS_BYTES_MAX: Final = 4 * MIB
"""The total size of the records of the MQTT topics that feed series. Every node keeps them in memory."""

ASSIGNMENTS_BYTES_MAX: Final = 8 * MIB
"""The same for the records of which device or item has first written a series."""

FEED_OVERHEAD_BYTES: Final = 100
"""The size with which such a record counts besides its names and its filter."""

FEED_FILTER_BYTES_MAX: Final = KIB
"""The longest topic filter in such a record. A longer one is cut, and ends in `#`."""

DESCRIBED_PER_OPERATION_MAX: Final = 250
"""The number of series that one operation of the log describes, and so the most of one discovery message."""

PRODUCERS_MAX: Final = 10_000
"""Beyond this number, the producer that was silent longest is forgotten. If it then repeats a write, that may apply
twice."""

PRODUCER_DETAILS_MAX: Final = 250_000
"""The number of sequences of all producers whose content is remembered, with up to 28 bytes each."""

PRODUCER_WINDOW: Final = 1_024
"""The number of sequences below a producer's highest for which a repeated write is still recognised."""

STREAM_IN_FLIGHT_MAX: Final = 256
"""The number of requests of one StreamWrite that may wait for their outcome; far below PRODUCER_WINDOW."""

ENTRY_BYTES_MAX: Final = 8 * MIB
"""The largest log entry. PySyncObj's batch size must exceed it (H12)."""

ENTRY_OPERATIONS_MAX: Final = 4_096
"""The number of operations in an entry. It limits how long applying one entry blocks the event loop."""

BATCH_BYTES_TARGET: Final = 1 * MIB
"""A batch is closed at this size, so that entries stay small beside ENTRY_BYTES_MAX."""

PROPOSALS_PENDING_MAX: Final = 20_000
"""The number of operations accepted by this node that may wait for an outcome. Beyond it: RESOURCE_EXHAUSTED."""

PROPOSALS_PENDING_BYTES_MAX: Final = 64 * MIB
"""The total size of the operations that wait for an outcome. Beyond it: RESOURCE_EXHAUSTED."""

PEER_IN_FLIGHT_BYTES_MAX: Final = 4 * MIB
"""The size of frames sent to a peer that it has not received yet."""

SNAPSHOT_CHUNK_BYTES: Final = 256 * KIB
"""A small part of PEER_IN_FLIGHT_BYTES_MAX, so that a snapshot does not crowd out other frames to that peer."""

DEFAULT_CHECKPOINT_BYTES: Final = 32 * MIB
"""The growth of the log after which a checkpoint is due, unless `storage.checkpoint_bytes` is set."""

LOG_SLICE_ENTRIES_MAX: Final = 1_024
LOG_SLICE_BYTES_MAX: Final = 1 * MIB
"""Limits of one read of the log, so that a long log is never copied whole."""

APPLY_BYTES_MAX: Final = 32 * KIB
"""The size of committed data that one event-loop iteration applies: some 600 single readings in 3 ms, or ten thousand
in columns. An entry is always applied whole.
"""

WATCH_QUEUE_BYTES_MAX: Final = 4 * MIB
"""The size of the decoded entries kept in memory for watchers, which one entry may exceed. A slower watcher reads
from the journal."""

WATCHERS_MAX: Final = 2_000

HTTP_WATCHES_MAX: Final = 128
"""The watches by HTTP. They leave three quarters of the web port's connections to writes and health checks."""

BACKUP_EVERY_NS_MIN: Final = 600_000_000_000
"""The shortest time between two automatic backups."""

BACKUP_FOLDER_BYTES_MAX: Final = KIB

FORWARD_RECEIVERS_MAX: Final = 4
"""The receivers of `auto-forward`. Each has its own marks in the memory of every node."""

FORWARD_SETTING_BYTES_MAX: Final = 48 * KIB
"""The size of one receiver's URL, secret, certificates and options together."""

FORWARD_POSITION_BYTES_MAX: Final = 16 * MIB
"""The size of the records beside one receiver's marks, which every node keeps in memory."""

FORWARD_OLD_POSITIONS_MAX: Final = 4
"""The positions that are kept of receivers which were switched off or replaced. The oldest goes first."""

FORWARD_COMMAND_POSITIONS_MAX: Final = 16
"""The positions of `forward`. The token that has the most loses the one that has rested longest."""

FORWARD_CONFIRMED_SERIES_MAX: Final = 100_000
"""The series with waiting readings whose progress one confirmation of a forwarding can store."""

FORWARD_REPORTS_MAX: Final = 64
"""The `forward` commands that can report their failures to one node at a time."""

SCANS_MAX: Final = 32
"""The number of open queries, besides a backup. Each keeps a read transaction open and some chunks in memory."""

LISTED_SERIES_MAX: Final = SERIES_WITH_ROLL_UPS_MAX + SERIES_MAX + SERIES_MAX // SERIES_PER_RESERVED
"""The number of series in all reads of latest readings and lists together. Each takes some 200 bytes, from before the
first is sent until the client has received it. All series fit, with their time means and the reserve."""

STREAM_STALL_S_MAX: Final = 30.0
"""A read is ended if its client accepts no data for this long. While a read is open, the store cannot reuse the pages
that it frees, and grows."""

PAGE_BYTES: Final = 4 * KIB
"""The page size of every new LMDB file, whatever the kernel's page size is."""

BLOCK_RECORD_OVERHEAD: Final = 16 + 5
"""The bytes that LMDB's page header and the record's envelope add to a block that fills pages of its own."""

BLOCK_READINGS_MAX: Final = 32_768
"""The number of readings in a chunk of a block. It limits how much is decoded at once where readings compress to
almost nothing."""

ENCODE_READINGS_MIN: Final = 64
"""Batches of at least this many readings of a series are encoded on the node that receives them."""

MEMBERS_MAX: Final = 16
"""The number of voters and learners. Each is sent every entry, and every hello message lists its address."""

VOTERS_MAX: Final = 9
"""Four of nine voters may fail. With more voters, every write would wait for more SD cards."""

SUPERSEDED_MAX: Final = 16
"""The number of earlier clusters that a node remembers. A majority is lost once in years."""

OUTLIVED_AFTER_NS: Final = 60_000_000_000
"""A node ignores a former member's claim that its cluster was superseded, once the cluster has worked for this long
since the node's start. Before that, the node may be one of a lost majority that has just returned."""

REMOVED_MEMBERS_MAX: Final = 256
"""The number of removed member ids that are remembered. A node with an older one is refused as an unknown member."""

TOKENS_MAX: Final = 1_000
"""All tokens are kept in memory, each with the state of its rate limit."""

REVOKED_TOKENS_MAX: Final = 10_000
"""The revoked tokens whose hashes are kept. Beyond it, a text may be a forgotten one, so no new one gets rights."""

SCOPES_MAX: Final = 32
"""The number of globs of one kind in a token. Each is compared with every new series."""

SCOPES_TOTAL_BYTES_MAX: Final = MIB
"""The total size of the globs of all tokens."""

INVITES_MAX: Final = 100
"""The number of invites that are open at the same time."""

INVITE_USES_MAX: Final = 100
"""The number of nodes that may join with one invite, which remembers each of them."""

INVITE_TTL_S_MAX: Final = 7 * 86_400
"""A week, so that an invite found in an old shell history is useless."""

LOGINS_MAX: Final = 100
"""The number of logins of browsers, with the links that are not opened yet."""

LOGIN_LINK_S: Final = 600
"""The time for which a link of `raftberry login` works."""

LOGIN_IDLE_S: Final = 90 * 86_400
"""The time without use after which a login ends."""

PAGE_REQUEST_BYTES_MAX: Final = 64 * KIB
"""The size of the JSON with which a page calls a gRPC method."""

PAGE_ANSWER_BYTES_MAX: Final = MIB
"""The size of the gRPC messages that one call of a page gets, before they become JSON."""

WIRED_SENSORS_MAX: Final = 64
"""The number of wired sensors that one node reads."""

SPOOL_BYTES_MAX: Final = 128 * MIB
"""The size of a node's spool, which holds messages and wired readings while the node has no majority."""

SPOOL_TOPICS_MAX: Final = 3 * RETAINED_MESSAGES_MAX
"""The retained topics, deleted ones included, at which a spool is full. Their last changes stay in memory."""

EVENTS_KEPT: Final = 4_096
"""The number of consensus events that a node keeps for WatchEvents."""

CLOCK_EARLIEST_UNIX_NANO: Final = 1_735_689_600_000_000_000
"""2025-01-01. A wall clock before this date has not been set."""

CLOCK_AGREEMENT_NS: Final = 60_000_000_000
"""Clocks that differ by at most a minute agree."""

assert STREAM_IN_FLIGHT_MAX * 2 <= PRODUCER_WINDOW
assert MESSAGE_BYTES_MAX + BATCH_BYTES_TARGET <= ENTRY_BYTES_MAX
assert LOG_SLICE_BYTES_MAX < PEER_IN_FLIGHT_BYTES_MAX
assert SNAPSHOT_CHUNK_BYTES < PEER_IN_FLIGHT_BYTES_MAX
assert SERIES_WITH_ROLL_UPS_MAX <= LISTED_SERIES_MAX, "a read of all series must find room"
