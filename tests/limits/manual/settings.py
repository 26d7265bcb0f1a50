"""Limits of keys, and of what the owner sets."""

from __future__ import annotations

import zoneinfo

from appliance.limits import SCANS_MAX
from appliance.node.access.tokens import SECRET_BYTES, Secret, format_token, parse_token
from appliance.rpc import methods
from appliance.times.nanoseconds import DAY_NS, HOUR_NS
from tests.limits.manual.limit import Refused, Rig, batches, count, parts, refuse_unless, size, word
from tests.limits.manual.series import SERIES, fleet, write
from tests.process.support.nodes import free_address

# keys ----------------------------------------------------------------------------------------------------


def long_keys(count: int, letter: str = "k") -> list[str]:
    return [word(number).ljust(200, letter) for number in range(count)]


@size("Name of a sensor", "200 bytes")
def name_of_a_key(rig, size):
    rig.call(methods.PUT, key="k" * size)


@count("Keys", "100,000", is_long=True)
def keys(rig, numbers):
    rig.call_all(
        methods.TRANSACT, ({"puts": [{"key": key} for key in fleet(some)]} for some in batches(numbers, 128))
    )


@size("Keys", "256 KiB")
def value(rig, size):
    rig.call(methods.PUT, key="k", value=bytes(size))


@size("Keys", "256 KiB")
def value_in_a_transaction(rig, size):
    rig.call(methods.TRANSACT, puts=[{"key": "k", "value": bytes(size)}])


@size("Keys", "64 MiB", is_long=True)
def total_bytes_of_keys(rig, size):
    puts = ({"key": word(n), "value": bytes(part - 5)} for n, part in enumerate(parts(size, 250_000)))
    rig.call_all(methods.PUT, puts, at_once=4)


@size("A transaction", "128 conditions")
def conditions(rig, size):
    rig.call(
        methods.TRANSACT,
        conditions=[{"key": key, "mod_revision": 0} for key in long_keys(size)],
        deletes=["k"],
    )


@size("A transaction", "128 puts and deletes")
def changes(rig, size):
    names = long_keys(size)
    rig.call(methods.TRANSACT, puts=[{"key": key} for key in names[:64]], deletes=names[64:])


@size("A transaction", "1 MiB")
def values_of_the_fullest_transaction(rig, size):
    sizes = [size // 128 + size % 128, *[size // 128] * 127]
    rig.call(
        methods.TRANSACT,
        conditions=[{"key": key, "mod_revision": 0} for key in long_keys(128, "c")],
        puts=[
            {"key": k, "value": bytes(n), "ttl_seconds": 86_400}
            for k, n in zip(long_keys(128), sizes, strict=True)
        ],
        producer_id="p" * 200,
        sequence=size,
    )


# members -------------------------------------------------------------------------------------------------


@count("Members", "16")
def members(rig, numbers):
    for number in filter(None, numbers):
        rig.call(
            methods.ADD_MEMBER,
            name=f"m{number}",
            member_id=f"{number:016x}",
            peer_address=free_address(),
            learner=True,
        )


@size("Members", "9 vote", is_long=True, node_count=10)
def voters(rig, size):
    """Take the vote from one of the founders, and promote learners until so many vote."""
    cluster = rig.cluster
    rig.node.wait_voters(9)
    leader = cluster.leader()
    voting = [peer.name for peer in leader.wait_voters(9).peers if peer.voter and peer.name != leader.name]
    leader.command("members", "demote", voting[0])
    learners = [peer.name for peer in leader.wait_voters(8).peers if not peer.voter]
    for voter_count, name in enumerate(learners[: size - 8], 9):
        if (
            promoted := leader.command("members", "promote", name, "--timeout", "2m", status=None)
        ).returncode:
            raise Refused(promoted.stderr)
        leader.wait_voters(voter_count)


# policies and corrections --------------------------------------------------------------------------------


@count("Policies", "1,000")
def policies(rig, numbers):
    each = ({"policy": {"sensor": sensor, "metric": "t", "keep_nano": DAY_NS}} for sensor in fleet(numbers))
    rig.call_all(methods.SET_POLICY, each)


@size("Policies", "4 roll-up intervals")
def roll_up_intervals(rig, size):
    rig.call(
        methods.SET_POLICY, policy=SERIES | {"roll_ups": [{"width_nano": HOUR_NS << n} for n in range(size)]}
    )


@count("Policies", "64 time zones", is_long=True)
def time_zones(rig, numbers):
    zones = sorted(zone for zone in zoneinfo.available_timezones() if zone.startswith("America/"))
    for number in numbers:
        policy = {
            "sensor": word(number),
            "metric": "t",
            "roll_ups": [{"step": "1d"}],
            "time_zone": zones[number],
        }
        rig.call(methods.SET_POLICY, policy=policy)


def strike(sensor: str, number: int) -> dict:
    span = {"start_time_unix_nano": 10 * number + 1, "end_time_unix_nano": 10 * number + 2}
    return {"sensor": sensor, "metric": "t", "kind": "KIND_STRIKE"} | span


def add_corrections(rig, corrections):
    """Each call queries its series, so more at once would meet the limit on queries."""
    rig.call_all(methods.ADD_CORRECTION, ({"correction": one} for one in corrections), at_once=SCANS_MAX)


@count("Corrections", "5,000", is_long=True)
def corrections(rig, numbers):
    write(rig, fleet(range(1_000)))
    add_corrections(rig, (strike(f"fleet/{n % 1_000}", n) for n in numbers))


@count("Corrections", "200", is_long=True)
def corrections_of_a_series(rig, numbers):
    write(rig, ["room"])
    add_corrections(rig, (strike("room", number) for number in numbers))


@count("Corrections", "16 series")
def continued_series(rig, numbers):
    for number in numbers:
        time_ns = (20_000 + number) * DAY_NS
        write(rig, [word(number)], time_unix_nano=[time_ns], value=[1])
        if number:
            old = {
                "old_sensor": word(number - 1),
                "old_metric": "t",
                "at_time_unix_nano": time_ns,
            }
            correction = {"sensor": word(number), "metric": "t", "kind": "KIND_CONTINUE"} | old
            rig.call(methods.ADD_CORRECTION, correction=correction)


@size("Corrections", "16")
def previewed_corrections(rig, size):
    write(rig, ["room"])
    rig.call(methods.QUERY, **SERIES, preview=[strike("room", number) for number in range(size)])


def replace(rig: Rig, device: str, series_count: int, metric_bytes: int = 5) -> None:
    metrics = [word(number).ljust(metric_bytes, "m") for number in range(series_count)]
    for age, day in (("old", 1), ("new", 2)):
        series = {
            "sensor": f"{age}-{device}",
            "time_unix_nano": [20_000 * DAY_NS + day * DAY_NS],
            "value": [1],
        }
        rig.call(methods.WRITE, readings=[series | {"metric": metric} for metric in metrics])
    rig.call(
        methods.REPLACE_DEVICE, replacement={"old_device": f"old-{device}", "new_device": f"new-{device}"}
    )


@count("Changes of devices", "250", is_long=True)
def changes_of_devices(rig, numbers):
    for number in numbers:
        replace(rig, word(number), 1)


@count("Changes of devices", "2 MiB", margin=0.06, is_long=True)
def total_bytes_of_changes_of_devices(rig, numbers):
    """A change stores the 400 bytes of each series' names three times, and some 70 bytes beside them."""
    device_bytes = 50 * 1_270
    for number in range(numbers.start // device_bytes, numbers.stop // device_bytes):
        replace(rig, word(number).ljust(200 - len("old-"), "d"), 50, metric_bytes=200)


@size("Changes of devices", "500 series", is_long=True)
def series_of_a_replaced_device(rig, size):
    replace(rig, word(size), size)


# views and prices ----------------------------------------------------------------------------------------


def set_view(rig: Rig, name: str, sensors=("room",), **more) -> None:
    write(rig, sensors)
    series = [{"sensor": sensor, "metric": "t"} for sensor in sensors]
    rig.call(methods.SET_VIEW, view={"name": name, "series": series, "period": "day", **more})


@count("Views and prices", "100 views")
def views(rig, numbers):
    for number in numbers:
        set_view(rig, word(number))


@count("Views and prices", "12 of them on Home")
def views_on_home(rig, numbers):
    for number in numbers:
        set_view(rig, word(number), on_home=True)


@size("Views and prices", "6 series")
def series_of_a_view(rig, size):
    set_view(rig, word(size), fleet(range(size)))


@size("Views and prices", "100 bytes")
def name_of_a_view(rig, size):
    set_view(rig, "v" * size)


def set_prices(rig: Rig, sensor: str, count: int) -> None:
    write(rig, [sensor])
    rig.call(methods.SET_DESCRIPTION, sensor=sensor, metric="t", unit="kWh", kind="KIND_METER")
    prices = [{"from_date": f"{2000 + n // 12}-{n % 12 + 1:02}-01", "per_unit": 0.3} for n in range(count)]
    rig.call(methods.SET_PRICES, meter={"sensor": sensor, "metric": "t", "prices": prices, "currency": "EUR"})


@count("Views and prices", "100 meters")
def priced_meters(rig, numbers):
    for sensor in fleet(numbers):
        set_prices(rig, sensor, 240)


@size("Views and prices", "240 prices")
def prices(rig, size):
    set_prices(rig, "meter", size)


# alarms --------------------------------------------------------------------------------------------------


@count("Alarms", "100 alarms")
def alarms(rig, numbers):
    rig.call_all(
        methods.SET_ALARM, ({"alarm": SERIES | {"name": word(number), "above": 30}} for number in numbers)
    )


@count("Alarms", "10 targets")
def alarm_targets(rig, numbers):
    url = f"http://{free_address()}/"
    for number in numbers:
        rig.call(methods.SET_ALARM_TARGET, name=word(number), url=url)


def watch_fleet(rig: Rig, numbers: range, **condition) -> None:
    if not numbers.start:
        rig.call(methods.SET_ALARM, alarm={"name": "all", "sensor": "fleet/*", "metric": "t", **condition})
    write(rig, fleet(numbers))
    refuse_unless(rig.call(methods.LIST_ALARMS).alarms[0].watched_count == numbers.stop)


@count("Alarms", "10,000 watched series")
def watched_series(rig, numbers):
    watch_fleet(rig, numbers, above=30)


@count("Alarms", "200 of them")
def watched_meters(rig, numbers):
    watch_fleet(rig, numbers, counts_above=30, within_nano=HOUR_NS)


def watch_beside_a_fleet(rig: Rig, numbers: range, fleet_count: int, **condition) -> None:
    """Fill the reserve with small alarms. Each gets only half of what is left, so the last ones get one series."""
    if not numbers.start:
        watch_fleet(rig, range(fleet_count), **condition)
    while numbers:
        name, half = word(numbers.start), (len(numbers) + 1) // 2
        rig.call(methods.SET_ALARM, alarm={"name": name, "sensor": f"{name}/*", "metric": "t", **condition})
        write(rig, [f"{name}/{number}" for number in numbers[:half]])
        numbers = numbers[half:]
    watched_count = sum(alarm.watched_count for alarm in rig.call(methods.LIST_ALARMS).alarms)
    refuse_unless(watched_count == fleet_count + numbers.stop)


@count("Alarms", "1,000 and")
def series_of_small_alarms(rig, numbers):
    watch_beside_a_fleet(rig, numbers, 10_000, above=30)


@count("Alarms", "20 more")
def meters_of_small_alarms(rig, numbers):
    watch_beside_a_fleet(rig, numbers, 200, counts_above=30, within_nano=HOUR_NS)


# access --------------------------------------------------------------------------------------------------


@count("Tokens", "1,000")
def tokens(rig, numbers):
    rig.call_all(
        methods.CREATE_TOKEN, ({"name": word(number), "rights": {"read": ["*"]}} for number in numbers)
    )


@size("Tokens", "32 globs")
def globs_of_a_token(rig, size):
    series, keys = [f"{key}/{key}" for key in long_keys(size)], long_keys(size)
    rights = {"write": series, "read": series, "key_write": keys, "key_read": keys}
    rig.call(methods.CREATE_TOKEN, name=word(size), rights=rights)


@count("Tokens", "1 MiB", margin=0.01)
def total_bytes_of_globs(rig, numbers):
    globs = [word(number).ljust(200, "k") for number in range(len(numbers) // 200)]
    each = enumerate(batches(globs, 32), numbers.start)
    rig.call_all(methods.CREATE_TOKEN, ({"name": word(n), "rights": {"key_read": some}} for n, some in each))


@count("Tokens", "10,000", margin=0.0001, is_long=True)
def revoked_tokens(rig, numbers):
    rights = {"read": ["*"]}
    for some in batches([word(number) for number in numbers], 500):
        created = rig.call_all(methods.CREATE_TOKEN, ({"name": name, "rights": rights} for name in some))
        rig.call_all(methods.REVOKE_TOKEN, ({"name": name} for name in some))
    secret = Secret(parse_token(created[0].token).fingerprint, numbers.stop.to_bytes(SECRET_BYTES))
    rig.call(methods.SET_TOKEN, name=f"from-file-{numbers.stop}", rights=rights, token=format_token(secret))


@count("Logins", "100")
def logins(rig, numbers):
    for number in numbers:
        rig.call(methods.CREATE_LOGIN, name=word(number))


@count("Open invites", "100")
def invites(rig, numbers):
    if not numbers.start:
        rig.node.invite()
    for _ in filter(None, numbers):
        rig.call(methods.CREATE_INVITE, uses=1, ttl_seconds=3_600)


@size("Open invites", "7 days")
def time_of_an_invite(rig, size):
    rig.node.invite()
    rig.call(methods.CREATE_INVITE, uses=1, ttl_seconds=size)
