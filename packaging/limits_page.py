"""Prints docs/reference/limits.md with the figures of the program. Called by script/generate."""

from __future__ import annotations

from typing import Final

from appliance import limits
from appliance.api.calls import REQUEST_BYTES_MAX
from appliance.api.connections import CONNECTIONS_MAX, IDLE_MS
from appliance.api.server import UNREAD_CALLS_MAX
from appliance.config.load import Config
from appliance.mqtt.broker.server.unauthenticated import UNAUTHENTICATED_MAX
from appliance.mqtt.broker.sessions.counts import CLIENT_ID_BYTES_MAX
from appliance.mqtt.broker.sessions.subscriptions import SHARED_MAX, WILDCARD_MAX
from appliance.names.from_tags import METRIC_BYTES_MAX
from appliance.replication.space.quota import QUOTA_BYTES_MAX, QUOTA_BYTES_MIN
from appliance.state.broker.bounds import DELIVERY_BYTES, SUBSCRIPTIONS_MAX, WILL_BYTES_MAX, WILLS_MAX
from appliance.util.addresses import DEFAULT_PORTS

LEAD: Final = """\
# Limits and ports

This page lists the maximum sizes and counts, the defaults, and the network ports to open in a firewall.
Unless its row says otherwise, a request beyond a limit is refused, and the error names the limit. The limits are
fixed, except where a row names a key of the [configuration](configuration.md).
"""

_DEFAULTS: Final = Config()

IDLE_MINUTES: Final = f"{int(0.9 * IDLE_MS / 60_000)} to {round(2 * 1.1 * IDLE_MS / 60_000)}"
"""gRPC varies the period by a tenth, and closes a connection only after a whole period in which no call began."""


def size(size_bytes: int) -> str:
    """Format a size in the largest unit that gives a whole number."""
    for unit, name in ((limits.GIB, "GiB"), (limits.MIB, "MiB"), (limits.KIB, "KiB")):
        if size_bytes % unit == 0:
            return f"{size_bytes // unit:,} {name}"
    return f"{size_bytes:,} bytes"


ROWS: Final = (
    (
        "Series of numbers",
        f"{limits.SERIES_MAX:,}, or {limits.SERIES_WITH_ROLL_UPS_MAX:,} including their roll-ups. "
        f"Means weighted by time get {limits.SERIES_MAX:,} more, "
        f"standard deviations {limits.SERIES_WITH_ROLL_UPS_MAX // 4:,}, "
        f"first and last values {limits.SERIES_WITH_ROLL_UPS_MAX // 2:,}, "
        f"and the increases of meters {2 * limits.SERIES_MAX:,}. "
        f"[Small families](mqtt.md#passing-devices) get "
        f"{limits.SERIES_MAX // limits.SERIES_PER_RESERVED:,} more",
    ),
    ("Series of [text](readings.md#text)", "as many again"),
    (
        "Text of a reading",
        f"{limits.TEXT_BYTES_MAX:,} bytes. Line protocol, MQTT and `import` skip a longer text and count it",
    ),
    (
        "Last texts of all series",
        f"Beyond {limits.LAST_TEXTS_OWN_BYTES} bytes for each, they share {size(limits.LAST_TEXTS_SHARED_BYTES)}. "
        "When that is used up, a series takes a long text only up to the size of its last. gRPC refuses a write with "
        "a longer one, and line protocol and MQTT skip the text and count it",
    ),
    (
        "[Databases and retention policies](influxql.md#databases-and-retention-policies) that are kept apart",
        f"{limits.DATABASES_MAX}, with names and prefixes of {limits.DATABASE_BYTES_MAX} bytes",
    ),
    (
        "[Origins](influxql.md#origins) of a series",
        f"{limits.ORIGINS_MAX}, of {size(limits.ORIGIN_BYTES_MAX)} each. Beyond {limits.ORIGINS_OWN_BYTES} bytes for "
        f"each, all series share {size(limits.ORIGINS_SHARED_BYTES)}. All origins have "
        f"{size(limits.ORIGINS_TOTAL_BYTES)} in total. An origin past a limit is skipped and reported, "
        "but its readings are stored",
    ),
    (
        "Readings",
        "as many as fit in `storage.size_max`. "
        "See [the size of a reading](../start/performance.md#disk-and-memory)",
    ),
    (
        "Name of a sensor, metric, key or producer",
        f"{limits.NAME_BYTES_MAX} bytes. [Line protocol](http.md) cuts a sensor's name there, "
        f"and a metric's at {METRIC_BYTES_MAX}, and adds a digest",
    ),
    ("Unit of a series", f"{limits.UNIT_BYTES_MAX} bytes"),
    (
        "Labels of a series",
        f"{limits.LABELS_MAX}, of {limits.LABEL_BYTES_MAX} bytes each. Beyond {limits.LABELS_OWN_BYTES} bytes for "
        f"each, all series share {size(limits.LABELS_SHARED_BYTES)}. All labels have "
        f"{size(limits.LABELS_TOTAL_BYTES)} in total. A label counts {limits.LABEL_OVERHEAD_BYTES} "
        "bytes more than it has. Labels past a limit are refused",
    ),
    (
        "Display name of a series, [device](../use/devices.md) or room",
        f"{limits.DISPLAY_NAME_BYTES_MAX} bytes",
    ),
    ("Series and devices that you rename or edit", f"{limits.OWNER_DESCRIPTIONS_MAX:,} of each"),
    (
        "[Ignored topics](../write/broker.md#ignore-topics)",
        f"{limits.MQTT_FILTERS_MAX} filters with {limits.MQTT_FILTERS_MAX} exceptions each, and "
        f"{size(limits.MQTT_IGNORED_BYTES_MAX)} in total",
    ),
    (
        "[Declared keys](mqtt.md#declared-keys)",
        f"{limits.MQTT_FILTERS_MAX} filters, each with {limits.MQTT_NAME_KEYS_MAX} keys for names of "
        f"{limits.MQTT_KEY_CHARACTERS_MAX} characters",
    ),
    (
        "Series that MQTT discovery describes",
        f"{limits.DISCOVERED_SERIES_MAX:,}, with {size(limits.DISCOVERED_BYTES_MAX)} of descriptions",
    ),
    (
        "Topics that feed series, kept for [limited MQTT users](mqtt.md#the-series-of-a-limited-user)",
        f"{size(limits.FEEDS_BYTES_MAX)}. A series counts {limits.FEED_OVERHEAD_BYTES} bytes more than its names "
        "and its topic",
    ),
    (
        "Connections by gRPC",
        f"{CONNECTIONS_MAX:,} to each node. The node closes further ones, and reports "
        f"[the problem](problems.md) `connection_limit`. It closes a connection after {IDLE_MINUTES} minutes "
        f"without a call. Up to {UNREAD_CALLS_MAX:,} calls may wait for a busy node, and gRPC cancels further ones",
    ),
    (
        "One message by gRPC",
        f"{size(limits.MESSAGE_BYTES_MAX)}, {limits.READINGS_PER_REQUEST_MAX:,} readings, "
        f"{limits.SERIES_PER_REQUEST_MAX:,} series, {limits.TEXTS_PER_REQUEST_MAX:,} different texts. "
        f"A request that carries no readings, values of keys or MQTT users may have {size(REQUEST_BYTES_MAX)}",
    ),
    (
        "Keys",
        f"{limits.KEYS_MAX:,}, with {size(limits.VALUE_BYTES_MAX)} per value and "
        f"{size(limits.KEY_VALUE_BYTES_MAX)} in total",
    ),
    (
        "A transaction of keys",
        f"{limits.TRANSACTION_KEYS_MAX} conditions, {limits.TRANSACTION_KEYS_MAX} puts and deletes together, and "
        f"{size(limits.TRANSACTION_BYTES_MAX)} of values",
    ),
    ("[Wired sensors](../write/wired.md) of a node", f"{limits.WIRED_SENSORS_MAX}"),
    (
        "[Holding file](mqtt.md#the-holding-file) of a node, for its broker and its wired sensors",
        f"{size(limits.SPOOL_BYTES_MAX)}, and {limits.SPOOL_TOPICS_MAX:,} retained topics",
    ),
    ("Members of a cluster", f"{limits.MEMBERS_MAX}, of which {limits.VOTERS_MAX} vote"),
    (
        "Policies",
        f"{limits.POLICIES_MAX:,}, with {limits.ROLL_UPS_MAX} roll-up intervals each, in "
        f"{limits.ZONES_MAX} time zones",
    ),
    (
        "[Corrections](../use/corrections.md)",
        f"{limits.CORRECTIONS_MAX:,}, and {limits.CORRECTIONS_PER_SERIES_MAX} for one series. "
        f"A chain of `continue` has {limits.CONTINUED_SERIES_MAX} series. "
        f"A query previews {limits.PREVIEWED_CORRECTIONS_MAX}",
    ),
    (
        "[Changes of devices](../use/devices.md#replace-a-device)",
        f"{limits.DEVICE_CHANGES_MAX} in {limits.DEVICE_CHANGES_BYTES_MAX // limits.MIB} MiB, and the newest "
        f"{limits.DEVICE_HINTS_MAX} hints. A replaced device has {limits.REPLACED_SERIES_MAX} series",
    ),
    (
        "[Views and prices](../use/energy.md)",
        f"{limits.VIEWS_MAX} views, {limits.HOME_VIEWS_MAX} of them on Home, each with {limits.VIEW_SERIES_MAX} series "
        f"and a name of {limits.VIEW_NAME_BYTES_MAX} bytes. "
        f"{limits.PRICED_METERS_MAX} meters with {limits.PRICES_PER_METER_MAX} prices each",
    ),
    (
        "Alarms",
        f"{limits.ALARM_RULES_MAX} alarms, {limits.ALARM_TARGETS_MAX} targets and "
        f"{limits.ALARM_INSTANCES_MAX:,} watched series, {limits.ALARM_METERS_MAX} of them with `--counts-above`. "
        f"[Small alarms](alarms.md#limits) get {limits.ALARM_INSTANCES_MAX // limits.SERIES_PER_RESERVED:,} and "
        f"{limits.ALARM_METERS_MAX // limits.SERIES_PER_RESERVED} more",
    ),
    (
        "Tokens",
        f"{limits.TOKENS_MAX:,}, each with {limits.SCOPES_MAX} globs per right, such as `--write`, and "
        f"{size(limits.SCOPES_TOTAL_BYTES_MAX)} of globs in total. `--from-file` adds tokens until "
        f"{limits.REVOKED_TOKENS_MAX:,} were revoked",
    ),
    (
        "[Logins](../run/security.md#log-a-browser-in) of browsers",
        f"{limits.LOGINS_MAX}, including links that are not opened yet",
    ),
    (
        "Open invites",
        f"{limits.INVITES_MAX}, each valid for at most {limits.INVITE_TTL_S_MAX // 86_400} days",
    ),
    (
        "[MQTT broker](mqtt.md#limits-of-the-broker)",
        f"{limits.BROKER_CONNECTIONS_MAX:,} connections, and {UNAUTHENTICATED_MAX:,} that have not logged in yet; "
        f"packets of {size(limits.BROKER_PACKET_BYTES_MAX)}; {limits.TOPIC_LEVELS_MAX} levels in a topic; "
        f"{CLIENT_ID_BYTES_MAX:,} bytes in a client id",
    ),
    (
        "MQTT subscriptions",
        f"{SUBSCRIPTIONS_MAX:,}, of which {WILDCARD_MAX:,} have + or # and {SHARED_MAX:,} are shared; "
        f"{limits.BROKER_FILTERS_PER_PACKET_MAX:,} filters in one SUBSCRIBE",
    ),
    ("MQTT wills", f"{WILLS_MAX:,}, of {size(WILL_BYTES_MAX)} in total"),
    (
        "Retained MQTT messages",
        f"{limits.RETAINED_MESSAGES_MAX:,}, of {size(limits.RETAINED_BYTES_MAX)} in total",
    ),
    (
        "Persistent MQTT sessions",
        f"{limits.PERSISTENT_SESSIONS_MAX:,}, each with {limits.QUEUED_MESSAGES_MAX:,} queued messages. "
        f"All queues together hold {size(limits.QUEUED_BYTES_MAX)} and about "
        f"{round(limits.QUEUED_BYTES_MAX // DELIVERY_BYTES, -3):,} entries",
    ),
    (
        "MQTT users",
        f"{limits.MQTT_USERS_MAX:,}, of {size(limits.MQTT_USERS_BYTES_MAX)} in total. "
        f"Each has up to {limits.MQTT_FILTERS_MAX} filters to publish, and as many to subscribe",
    ),
    ("Watches on a node", f"{limits.WATCHERS_MAX:,}, of which {limits.HTTP_WATCHES_MAX} by HTTP"),
    (
        "Queries at a time on a node",
        f"{limits.SCANS_MAX}. Further ones wait for up to 2 s. [InfluxQL](influxql.md#limits) has limits of its own",
    ),
    (
        "Numbered writes whose repetition is recognised",
        f"the last {limits.PRODUCER_WINDOW:,} of each of {limits.PRODUCERS_MAX:,} producers, and "
        f"{limits.PRODUCER_DETAILS_MAX:,} in total. A producer's share grows in steps, so it counts for up to "
        "four times its writes, and for eight writes at least",
    ),
    (
        "Memory of a node",
        "See [what a house and a plant need](../start/performance.md#disk-and-memory)",
    ),
    (
        "Disk for readings and log (`storage.size_max`)",
        f"half of the smallest disk of a voter, {size(QUOTA_BYTES_MIN)} to {size(QUOTA_BYTES_MAX)}. From 85% on "
        "[writes are refused](storage.md#the-quota)",
    ),
    (
        "Disk that stays free (`storage.disk_free_min`)",
        f"{size(_DEFAULTS.storage.disk_free_min_bytes)}. See [what happens with less](storage.md#the-quota)",
    ),
    ("Port for gRPC and commands", f"{DEFAULT_PORTS['client']}"),
    ("Port for other nodes", f"{DEFAULT_PORTS['peer']}"),
    ("Port for dashboard, HTTP and metrics", f"{DEFAULT_PORTS['web']}"),
    ("Ports for MQTT, while the broker is on", "1883, and 8883 with TLS"),
    ("Port for names in `.local`", "5353 (UDP)"),
    ("Port without encryption, for boards", "closed (`devices.address`)"),
)


def main() -> None:
    """Print the page."""
    print(LEAD)
    print("| what | limit or default |\n|---|---|")
    for what, limit in ROWS:
        print(f"| {what} | {limit} |")


if __name__ == "__main__":
    main()
