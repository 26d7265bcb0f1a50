"""`raftberry settings` prints a script that gives a new cluster the same settings."""

import os
import random
import subprocess
from contextlib import contextmanager
from functools import partial
from unittest.mock import AsyncMock, patch

import click
import pytest

from appliance.api.services import address
from appliance.cli.data import auto_forward
from appliance.cli.main import cli
from appliance.daemon.backups.keeper import BackupKeeper
from appliance.forward.auto.keeper import ForwardingKeeper
from appliance.rpc import methods
from appliance.security.cluster_secret import derive_authority
from tests.cli.test_repeating import command_lines
from tests.scenarios.runner import clients
from tests.scenarios.runner.machine import LOCAL_SOCKET, machine_in_memory
from tests.scenarios.runner.shell import run_line, run_raftberry

pytestmark = pytest.mark.slow

PIECES = (
    "a",
    "B",
    " b",
    "'",
    '"',
    "$(touch hit)",
    "`touch hit`",
    "\\",
    ";",
    "ü",
    "!",
    "~",
    "$HOME",
    "\u200dx",
)
TEXTS = ("", "ON", "a\ntouch hit\n", "\r\t#", "-x")
SECRET = "hush1234"

NOT_STORED = {
    *("--endpoint", "--timeout", "--token", "--ca", "--output", "--yes", "--dry-run", "--reset", "--replace"),
    *("--all-topics", "--remove-topic", "--no-topics", "--system-ca", "--from-file", "--id"),
    *("--delete-series", "--delete-older"),
}
NOT_STORED_BY = {"series set": {"--room"}, "auto-forward on": {"--from"}}
"""A room is printed with its device."""


def random_settings(rng, folder):
    """Yield commands that between them have every stored option, with awkward names."""

    def name(pieces=PIECES):
        return rng.choice(("x", "-x")) + "".join(rng.choices(pieces, k=3)) + str(rng.randrange(1000))

    def number():
        return repr(rng.uniform(1, 100))

    def minutes():
        return f"{rng.randrange(10, 600)}m"

    def choose(*options, is_all):
        """Return the words of all options, or of a random choice."""
        return [word for one in options if is_all or rng.random() < 0.5 for word in one]

    def topic():
        return f"{name()}/#"

    zones = ("Europe/Rome", "UTC", "Asia/Tokyo")
    for round_number in range(2):
        some = partial(choose, is_all=round_number == 0)
        sensor, metric, target, door = f"{name()}/{name()}", name(), name(), name()
        yield "write", [sensor, metric, "1"], []
        yield "write", [sensor, f"{door}/x", "0"], []
        yield "series set", [sensor, metric], ["--unit", "kWh", *some(("--label", f"k={name()}"))]
        flags = [(f"--{rng.choice(('', 'no-'))}{flag}",) for flag in ("hidden", "pinned", "diagnostic")]
        yield "series set", [sensor, metric], ["--kind", rng.choice(("meter", "net")), *some(*flags)]
        words = some(("--words", name(), name()), ("--device", name()), ("--name", name()))
        yield "series set", [sensor, f"{door}/x"], [*words, "--word", f"{number()}={name()}"]
        yield (
            "device set",
            [sensor],
            ["--room", rng.choice(("", name())), *some(("--name", name()), flags[0])],
        )
        yield (
            "database separate",
            [name()],
            ["--yes", *some(("--policy", name()), ("--prefix", f"{name()}/"))],
        )
        heartbeat = some(("--as", "json"), ("--heartbeat", minutes()), ("--no-node-problems",))
        yield "alarm target set", [target, f"https://example.org/{SECRET}"], heartbeat
        further = name()
        yield "alarm target set", [further, f"https://example.org/{SECRET}"], []
        for condition in (
            ("--above", number(), *some(("--until", "-0.1"), ("--for", minutes()), ("--no-silence-notice",))),
            ("--below", number()),
            ("--counts-above", number(), "--within", minutes()),
            ("--silent", minutes()),
        ):
            quiet = ("--quiet", "22:00-07:30", "--timezone", rng.choice(zones))
            others = some(
                ("--to", target), ("--then", further, "--after", minutes()), ("--repeat", minutes()), quiet
            )
            yield "alarm set", [name(), f"{sensor}/{metric}"], [*condition, *others]
        yield "alarm set", [name(), f"{sensor}/{door}/x"], ["--above", "0"]
        yield "write", ["ups", "status", "ON"], ["--text"]
        for text in TEXTS:
            yield "alarm set", [name(), "ups/*"], [rng.choice(("--is", "--is-not")), text]
        roll_ups = ("--rollup", "1h:5y", "--rollup", "1d")
        yield "policy set", [f"{name()}/*"], ["--keep", f"{rng.randrange(2, 99)}d", *roll_ups, "--no-stddev"]
        yield "policy set", [f"*/{name()}"], [*roll_ups, "--timezone", rng.choice(zones), "--stddev"]
        yield "policy set", [name()], ["--rollup", "fixed:1m", "--rollup", "1mo", "--timezone", "Europe/Rome"]
        shared = some(("--currency", "€"), ("--per", "MWh"), ("--connection", name()))
        yield (
            "price set",
            [sensor, metric],
            ["--from", "2025-01-01", "--price", number(), "--per-day", "1", *shared],
        )
        yield "price set", [sensor, metric], ["--from", "2026-01-01", "--reset", "price", "--per-day", "0"]
        looks = some(
            ("--as", "day"), ("--compare", "year"), ("--side-by-side",), ("--home",), ("--back", "2")
        )
        yield "view set", [name()], ["--series", sensor, metric, "--period", "month", *looks]
        yield (
            "view set",
            [name()],
            ["--series", sensor, metric, "--series", sensor, f"{door}/x", "--span", "7d"],
        )
        yield "mqtt keys set", [topic()], some(("--name", "obis"), ("--name", "-a $b"), ("--time", "at"))
        yield "mqtt ignore add", [topic()], ["--yes", *some(("--except", topic()))]
        yield "mqtt user add", [name(PIECES[:-1])], some(("--publish", topic()), ("--subscribe", topic()))
        rights = [(f"--{right}", name()) for right in ("write", "key-write", "key-read")]
        limits = some(*rights, ("--operator",), ("--mute",), ("--rate", "5/s"), ("--expires", "30d"))
        yield "token create", [name()], ["--read", "*", *limits]
        span = ["--start", "2025-01-01T00:00Z", "--end", "2025-02-01T00:00:00.5Z"]
        yield "correction convert", [sensor, metric], ["--factor", number(), "--offset", number(), *span]
    yield "mqtt discovery", [], ["--prefix", "ha"]
    switches = ["--anonymous", "--acknowledge-alone", "--yes"]
    yield "mqtt broker on", [], ["--topic", topic(), "--add-topic", topic(), *switches]
    yield "alarm target set", [name(), "mqtt:alarms/lake"], []
    yield "auto-backup reminder", ["off"], []
    yield "auto-backup on", [str(folder / name(PIECES[:-1]))], ["--every", minutes(), "--keep", "3"]
    yield "name", [name(PIECES[:-1])], []
    yield "address set", ["192.0.2.5"], []
    ca = str(folder / "ca.pem")
    yield (
        "mqtt source set",
        [f"mqtts://a%40b:{SECRET}@127.0.0.1"],
        ["--topic", topic(), "--broker-ca", ca, "--yes"],
    )
    choice = [
        "--sensor",
        name(),
        "--metric",
        name(),
        "--tag",
        "site=a b",
        "--as-written",
        "--raw",
        "--interval",
        "7s",
    ]
    url = f"https://127.0.0.1/write?db=home&p={SECRET}"
    yield "auto-forward on", [url], ["--name", name(), "--receiver-ca", ca, *choice]


@contextmanager
def new_cluster():
    """Yield a function that runs a command on a new node, which has no network and no second disk."""

    def run(*words, typed=""):
        outcome = run_raftberry(list(words), typed.encode(), is_terminal=False)
        machine.settle()
        assert outcome.status == 0, (words, outcome.err)
        return outcome.out.decode()

    with (
        patch.object(address.AddressService, "_check_free", AsyncMock()),
        patch.object(address, "HOLDER_WITHIN_NS", 0),
        patch.object(BackupKeeper, "trouble", AsyncMock(return_value="")),
        patch.object(BackupKeeper, "restart"),
        patch.object(ForwardingKeeper, "run", AsyncMock()),
        patch.object(auto_forward, "try_receiver", return_value=None),
        machine_in_memory() as machine,
    ):
        machine.start()
        yield run


def commands_of(script):
    """Return the words with which `sh` calls raftberry for a script."""
    recorder = "raftberry() { printf '%s\\0' \"$@\" END; }\n"
    ended = subprocess.run(["sh"], input=(recorder + script).encode(), capture_output=True, check=True)
    assert (ended.stderr, os.path.exists("hit")) == (b"", False)
    return [line.split("\0") for line in ended.stdout.decode().split("\0END\0")[:-1]]


def uncommented(part):
    return "\n".join(line[2:] for line in part.split("\n") if line.startswith("# raftberry "))


def ask(method):
    return list(clients.call(LOCAL_SOCKET, method, method.request()))


def stored_settings():
    """Return what the cluster stores, without the help of any description as options."""
    (alarms,) = ask(methods.LIST_ALARMS)
    for one in alarms.targets:
        one.ClearField("waiting_count")
    return [
        [one.alarm for one in alarms.alarms],
        alarms.targets[:],
        ask(methods.LIST_POLICIES)[0].policies[:],
        ask(methods.LIST_VIEWS)[0].views[:],
        ask(methods.LIST_PRICES)[0].meters[:],
        ask(methods.LIST_DATABASES)[0].databases[:],
        ask(methods.LIST_TOPIC_KEYS)[0].keys[:],
        ask(methods.LIST_IGNORE_RULES)[0].rules[:],
        ask(methods.LIST_MQTT_USERS)[0].users[:],
        ask(methods.GET_BROKER)[0].settings,
        [(one.name, one.rights) for one in ask(methods.LIST_TOKENS)[0].tokens],
    ]


def descriptions():
    return [
        one for part in ask(methods.LIST_DESCRIPTIONS) for one in part.descriptions if "@" not in one.metric
    ]


def stored_options(line):
    command = cli
    for word in line.split():
        command = command.get_command(click.Context(command), word)
    options = [one for one in command.params if isinstance(one, click.Option)]
    unstored = NOT_STORED | NOT_STORED_BY.get(line, set())
    return [{*one.opts, *one.secondary_opts} for one in options if unstored.isdisjoint(one.opts)]


@pytest.mark.parametrize("seed", range(2))
def test_the_script_gives_a_new_cluster_the_same_settings(seed, tmp_path):
    (tmp_path / "ca.pem").write_bytes(derive_authority(bytes(32)).pem)
    typed = list(random_settings(random.Random(seed), tmp_path))
    with new_cluster() as run:
        for command, arguments, options in typed:
            run(*command.split(), *options, "--", *arguments)
        script, stored, described = run("settings"), stored_settings(), descriptions()
        index = ask(methods.LIST_TOKENS)[0].index
        for words in commands_of(script):
            run(*words)
        assert ask(methods.LIST_TOKENS)[0].index == index
        printed = commands_of(f"{script}\n{uncommented(script)}")
    assert SECRET not in script
    assert "--yes" not in script

    setters = {line[10:] for line in command_lines(cli, "raftberry") if line.endswith((" set", " on"))}
    for line in (setters | {command for command, *_ in typed}) - {
        "write",
        "mqtt user set",
        "correction convert",
    }:
        found = {word for words in printed if words[: len(line.split())] == line.split() for word in words}
        assert found, line
        assert [flags for flags in stored_options(line) if flags.isdisjoint(found)] == [], line

    shared, _, own = script.partition("\n# These fit only this site.\n")
    with new_cluster() as run:
        run_line("export TZ=America/Lima")
        for words in commands_of(uncommented(shared)):
            run(*words, typed=f"https://example.org/{SECRET}")
        for words in commands_of(script):
            run(*words)
        assert (run("settings"), stored_settings()) == (shared, stored)
        for command, arguments, options in typed:
            if command == "write":
                run(command, *options, "--", *arguments)
        for one, other in zip(descriptions(), described, strict=True):
            other.owner_fields[:] = one.owner_fields
            assert one == other
        for words in commands_of(uncommented(own)):
            words = [str(tmp_path / word) if word == "ca.pem" else word for word in words]
            run(*words, *(["--yes"] if "source" in words else []), typed="https://127.0.0.1/write?db=home")
        assert run("settings") == script
