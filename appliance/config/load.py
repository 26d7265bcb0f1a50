"""The options of a node: their sources, their meaning and the values that are refused.

Later sources win: built-in defaults, /etc/raftberry/raftberry.toml, /etc/raftberry/conf.d/*.toml by name,
RAFTBERRY_SECTION__KEY, flags. `--config FILE` replaces the files by that one.

Invariant: a Config that exists is complete and consistent, and no other module reads configuration files or
variables. `raftberry serve` loads it once, before anything else runs.
"""

from __future__ import annotations

import difflib
import os
import re
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, Literal, get_args, get_origin

import msgspec

from appliance import limits
from appliance.config.sections import (
    AUTO,
    BackupOptions,
    BrokerOptions,
    ClientOptions,
    ClusterOptions,
    DevicesOptions,
    JournalOptions,
    LogOptions,
    MqttOptions,
    NodeOptions,
    PeerOptions,
    Section,
    SecurityOptions,
    StorageOptions,
    WatchOptions,
    WebOptions,
    WiredOptions,
)
from appliance.errors import ConfigurationError
from appliance.host.machine_id import host_name
from appliance.storage.identity import stored_name
from appliance.util.addresses import (
    DEFAULT_PORTS,
    SOCKET_NAME,
    exact_origin,
    is_loopback,
    join_address,
    parse_members,
    public_url,
    split_address,
)
from appliance.util.mqtt_address import check_topics, parse_broker
from appliance.util.shell import shell_command
from appliance.util.units import Size, parse_duration, parse_size

CONFIGURATION_DIRECTORY: Final = Path("/etc/raftberry")
ENVIRONMENT_PREFIX: Final = "RAFTBERRY_"
RUNTIME_DIRECTORY: Final = "RUNTIME_DIRECTORY"
"""The variable in which systemd names the runtime directory of a service."""

LOG_LEVELS: Final = ("debug", "info", "warning", "error")

BROKER_PORTS: Final = {"address": 1883, "tls_address": 8883}

NEAREST_KEYS: Final = 3
"""The number of known keys that the error about an unknown key suggests."""

_MS: Final = 1_000_000
_WIRED_EVERY_MIN_NS: Final = 1_000 * _MS
_STORE_SIZE_MIN: Final = 64 * limits.MIB
_JOURNAL_SIZE_MIN: Final = 4 * limits.ENTRY_BYTES_MAX


class Config(msgspec.Struct, frozen=True):
    """All options of a node. Only load() creates one."""

    node: NodeOptions = NodeOptions()
    cluster: ClusterOptions = ClusterOptions()
    storage: StorageOptions = StorageOptions()
    journal: JournalOptions = JournalOptions()
    watch: WatchOptions = WatchOptions()
    client: ClientOptions = ClientOptions()
    peer: PeerOptions = PeerOptions()
    web: WebOptions = WebOptions()
    devices: DevicesOptions = DevicesOptions()
    mqtt: MqttOptions = MqttOptions()
    broker: BrokerOptions = BrokerOptions()
    wired: WiredOptions = WiredOptions()
    backup: BackupOptions = BackupOptions()
    security: SecurityOptions = SecurityOptions()
    log: LogOptions = LogOptions()
    new_name: str = ""
    """The name for a new identity, for example in a cluster that this node joins: node.name, else the host name."""

    is_service: bool = False
    """Whether systemd runs this process as the service, which may write only to some folders."""

    runtime_directory: str = ""
    """The service's folder in /run, or empty."""

    unread: str = ""
    """Why the files of conf.d are left out, and what to do. Empty if they are not."""

    def named(self, name: str) -> Config:
        """Return the configuration with this node name, or unchanged if the name is empty."""
        if not name:
            return self
        return msgspec.structs.replace(self, node=msgspec.structs.replace(self.node, name=name))

    def listening(self, advertised_host: str) -> Config:
        """Return a copy with each `auto` listen address resolved, and the advertised peer address filled in.

        `advertised_host` is the host at which other machines reach this node. If it is empty, the node was never opened
        to the network, and `auto` means loopback.
        """
        auto_host = "0.0.0.0" if advertised_host and not self.security.insecure else "127.0.0.1"
        resolved: dict[str, Section] = {}
        listed = self.listed_address
        ports = DEFAULT_PORTS | (
            {"peer": split_address(listed, what="cluster.initial_members")[1]} if listed else {}
        )
        for section, port in ports.items():
            options = getattr(self, section)
            if options.address == AUTO:
                options = msgspec.structs.replace(options, address=f"{auto_host}:{port}")
            if section == "peer" and advertised_host and not options.advertise:
                _, peer_port = split_address(options.address, what="peer.address")
                options = msgspec.structs.replace(
                    options, advertise=listed or join_address(advertised_host, peer_port)
                )
            resolved[section] = options
        config = msgspec.structs.replace(self, **resolved)
        host, _ = split_address(config.client.address, what="client.address")
        automatic = {
            key: join_address(host, port)
            for key, port in BROKER_PORTS.items()
            if getattr(self.broker, key) == AUTO
        }
        return msgspec.structs.replace(config, broker=msgspec.structs.replace(self.broker, **automatic))

    @property
    def is_reachable(self) -> bool:
        """Whether a port is reachable from other machines. Call listening() first."""
        addresses = (self.client.address, self.peer.address, self.web.address)
        return not all(is_loopback(split_address(address, what="address")[0]) for address in addresses)

    @property
    def trusts_everybody(self) -> bool:
        """Whether anybody who reaches a port without encryption may manage the node."""
        return self.security.insecure or self.security.trust_loopback

    @property
    def data(self) -> Path:
        """The data directory."""
        return Path(self.storage.data)

    @property
    def founders(self) -> dict[str, str]:
        """The peer address of each initial member, by name. Without configured ones, this node alone."""
        return dict(self.cluster.initial_members) or {self.node.name: self.advertised_peer_address}

    @property
    def fixed_founders(self) -> list[str]:
        """The names to which the data directory is bound. None with a secret, whose list may follow the members."""
        return [] if self.cluster.secret_file else sorted(self.founders)

    @property
    def listed_address(self) -> str:
        """This node's address among the initial members of a cluster with a secret, or empty."""
        return self.cluster.initial_members.get(self.node.name, "") if self.cluster.secret_file else ""

    @property
    def listed_host(self) -> str:
        listed = self.listed_address
        return split_address(listed, what="cluster.initial_members")[0] if listed else ""

    @property
    def advertised_peer_address(self) -> str:
        """The address that this node gives to others. A host name outlives a DHCP lease, an IP address does not."""
        if self.peer.address == AUTO:
            return self.listening("").advertised_peer_address
        named = self.peer.advertise or self.cluster.initial_members.get(self.node.name)
        if named:
            return named
        host, port = split_address(self.peer.address, what="peer.address")
        if host in ("0.0.0.0", "::"):
            return f"{host_name()}.local:{port}"
        return self.peer.address


Values = dict[tuple[str, str], object]
"""Checked values by (section, key)."""


def load(
    *,
    path: Path | None,
    environment: Mapping[str, str],
    flags: Mapping[str, object],
    directory: Path = CONFIGURATION_DIRECTORY,
) -> Config:
    """Build the configuration from files, environment and flags, and validate it.

    `flags` maps `section.key` to a value, or to None if it is not given. Raises ConfigurationError, whose text names
    the source, the key and what to do.
    """
    values: Values = {}
    for file in _files(path, directory):
        values.update(_from_file(file))
    values.update(_from_environment(environment))
    for name, value in flags.items():
        if value is not None:
            section, key = name.split(".")
            values[section, key] = _convert("command line", section, key, value, is_text=True)
    is_named = bool(values.get(("node", "name")))
    new_name = str(values.get(("node", "name")) or host_name())
    values["node", "name"] = new_name
    runtime_directory = environment.get(RUNTIME_DIRECTORY, "").partition(":")[0]
    if not values.get(("client", "socket")) and runtime_directory:
        values["client", "socket"] = f"{runtime_directory}/{SOCKET_NAME}"
    config = _build(values)
    if not config.client.socket:
        values["client", "socket"] = str(config.data / SOCKET_NAME)
    if not is_named:
        # A machine whose host name changed is still the same node with the same readings.
        values["node", "name"] = stored_name(config.data) or new_name
    config = msgspec.structs.replace(
        _build(values),
        new_name=new_name,
        is_service=bool(runtime_directory),
        runtime_directory=runtime_directory,
        unread=_why_unread(directory / "conf.d") if path is None else "",
    )
    _check(config)
    return config


def _files(path: Path | None, directory: Path) -> Iterator[Path]:
    if path is not None:
        yield path
        return
    main = directory / "raftberry.toml"
    if main.exists():
        yield main
    yield from sorted((directory / "conf.d").glob("*.toml"))


def _why_unread(folder: Path) -> str:
    """Return why a folder that exists cannot be listed, or "". `glob` takes such a folder for an empty one."""
    try:
        os.scandir(folder).close()
    except OSError as error:
        if os.path.lexists(folder):
            return (
                f"{folder} cannot be read ({error.strerror}), so its settings are missing; make it a folder that the "
                f"node can read, as by `{shell_command('sudo chmod 755', folder)}`, and restart the node"
            )
    return ""


_LONG_DOTTED_KEY: Final = re.compile(r"""(?:\.[ \t]*+(?:[\w-]++|"[^"\n]*+"|'[^'\n]*+')[ \t]*+){200}""")
"""A key such as a.b.c with very many parts. tomllib's time grows with the square of their number."""


def _from_file(file: Path) -> Values:
    try:
        text = file.read_text(encoding="utf-8-sig")
        if _LONG_DOTTED_KEY.search(text):
            raise ConfigurationError(
                f"{file}: a key has more than 200 parts; write [SECTION], then KEY = VALUE"
            )
        tables = tomllib.loads(text)
    except OSError as error:
        raise ConfigurationError(f"{file}: cannot be read: {error.strerror}") from error
    except UnicodeDecodeError as error:
        raise ConfigurationError(f"{file}: not UTF-8 at byte {error.start}") from error
    except (tomllib.TOMLDecodeError, RecursionError) as error:
        raise ConfigurationError(f"{file}: not valid TOML: {error}") from error
    values: Values = {}
    for section, table in tables.items():
        _require_section(str(file), section)
        if not isinstance(table, dict):
            raise ConfigurationError(
                f"{file}: {section} is a section: write [{section}], then its keys below"
            )
        for key, value in table.items():
            values[section, key] = _convert(str(file), section, key, value, is_text=False)
    return values


def _from_environment(environment: Mapping[str, str]) -> Values:
    values: Values = {}
    for name, value in sorted(environment.items()):
        if name.startswith(ENVIRONMENT_PREFIX) and "__" in name:
            section, _, key = name.removeprefix(ENVIRONMENT_PREFIX).lower().partition("__")
            _require_section(f"environment variable {name}", section)
            values[section, key] = _convert(f"environment variable {name}", section, key, value, is_text=True)
    return values


def _section_fields(section: str) -> dict[str, msgspec.structs.FieldInfo]:
    return {field.encode_name: field for field in msgspec.structs.fields(SECTIONS[section])}


def _require_section(source: str, section: str) -> None:
    if section not in SECTIONS:
        hint = _nearest(section, list(SECTIONS)) or f"; known are {', '.join(sorted(SECTIONS))}"
        raise ConfigurationError(f"{source}: unknown section {section!r}{hint}")


def _key_hint(section: str, key: str) -> str:
    """Return a "did you mean" suffix for an unknown key, from its own section or else from all sections."""
    all_keys = [f"{name}.{field}" for name in SECTIONS for field in _section_fields(name)]
    near = difflib.get_close_matches(f"{section}.{key}", all_keys, n=NEAREST_KEYS, cutoff=0)
    return (
        _nearest(key, list(_section_fields(section)))
        or _nearest(key, all_keys)
        or f"; the nearest are {', '.join(near)}; `man raftberry.toml` has all"
    )


def _nearest(word: str, known: list[str]) -> str:
    """Return a suggestion of the most similar known word, or an empty text."""
    close = difflib.get_close_matches(word, known, n=1, cutoff=0.5)
    return f": did you mean {close[0]!r}?" if close else ""


def _split_if_list(key: str, text: str) -> object:
    """Return the items of a list that a flag or a variable gives as one text. Any other text stays as it is."""
    if key == "initial_members":
        return parse_members(text)
    if key in ("topics", "allow_origins"):
        return [item.strip() for item in text.split(",") if item.strip()]
    return text


def _convert(source: str, section: str, key: str, value: object, *, is_text: bool) -> object:
    """Convert one option's value to its field's type. Raises ConfigurationError for an unknown key or a bad value.

    `is_text` is true for flags and environment variables, whose values are all strings.
    """
    fields = _section_fields(section)
    if key not in fields:
        raise ConfigurationError(f"{source}: unknown key '{section}.{key}'{_key_hint(section, key)}")
    try:
        if is_text and isinstance(value, str):
            value = _split_if_list(key, value)
        if (section, key) == ("web", "allow_origins"):
            value = [exact_origin(origin) for origin in msgspec.convert(value, list[str])]
        if value and isinstance(value, str) and (section, key) == ("web", "url"):
            value = public_url(value)
        return msgspec.convert(value, fields[key].type, strict=not is_text, dec_hook=_parse_unit)
    except (msgspec.ValidationError, ValueError) as error:
        choices = get_args(fields[key].type) if get_origin(fields[key].type) is Literal else ()
        problem = f"{value!r} is not one of {', '.join(choices)}" if choices else str(error)
        raise ConfigurationError(f"{source}: {section}.{key}: {problem}") from error


def _parse_unit(kind: type, value: object) -> object:
    """Parse a Size or a Duration. msgspec calls this, because it does not know these types."""
    if kind is Size:
        return parse_size(value)
    # Zero is the same in every unit.
    return parse_duration("0s" if str(value) == "0" else value)


def _build(values: Values) -> Config:
    arguments: dict[str, dict[str, object]] = {name: {} for name in SECTIONS}
    for (section, key), value in values.items():
        arguments[section][_section_fields(section)[key].name] = value
    return Config(**{name: SECTIONS[name](**given) for name, given in arguments.items()})  # type: ignore[arg-type]


def _check(config: Config) -> None:
    """Validate the merged configuration. Raises ConfigurationError for the first violated rule."""
    _check_name("node.name", config.node.name)
    _check_shared_name(config.node.shared_name)
    closed = config.listening("")
    addresses = {
        "client.address": closed.client.address,
        "peer.address": closed.peer.address,
        "web.address": closed.web.address,
    }
    if config.devices.address:
        addresses["devices.address"] = config.devices.address
    for key in BROKER_PORTS:
        # An automatic port that is taken must not keep a node from starting.
        if getattr(config.broker, key) not in ("", AUTO):
            addresses[f"broker.{key}"] = getattr(config.broker, key)
    if config.cluster.secret_file and config.security.insecure:
        raise ConfigurationError(
            "cluster.secret_file encrypts the cluster, and security.insecure (--insecure) forbids that: remove one"
        )
    has_authority = bool(config.cluster.secret_file) or not config.cluster.initial_members
    _check_addresses(addresses, is_plaintext_allowed=config.security.insecure or has_authority)
    _check_members(config)
    _check_times(config.cluster)
    _check_sizes(config)
    _check_wired(config.wired)
    _check_backup(config.backup)
    _check_mqtt(config.mqtt)
    if config.log.level not in LOG_LEVELS:
        raise ConfigurationError(f"log.level: {config.log.level!r} is not one of {', '.join(LOG_LEVELS)}")
    if config.data.exists() and not config.data.is_dir():
        raise ConfigurationError(f"storage.data: {config.data} is a file; name a directory")


def _check_wired(wired: WiredOptions) -> None:
    if 0 < wired.every_ns < _WIRED_EVERY_MIN_NS:
        raise ConfigurationError("wired.every: the shortest time between two reads is 1s; 0 disables them")
    if not Path(wired.sys).is_absolute():
        raise ConfigurationError(f"wired.sys: {wired.sys!r} is no absolute path, as in /sys")


def _check_backup(backup: BackupOptions) -> None:
    if backup.folder and not Path(backup.folder).is_absolute():
        raise ConfigurationError(
            f"backup.folder: {backup.folder!r} is no absolute path, as in /media/usb/raftberry"
        )
    if backup.every_ns < limits.BACKUP_EVERY_NS_MIN:
        raise ConfigurationError("backup.every: the shortest time between two backups is 10m")
    if backup.keep < 1:
        raise ConfigurationError("backup.keep: at least one backup is kept")


def _check_mqtt(mqtt: MqttOptions) -> None:
    if not mqtt.url:
        if mqtt.topics:
            raise ConfigurationError("mqtt.topics: no broker is named: set mqtt.url")
        return
    try:
        parse_broker(mqtt.url, mqtt.ca)
    except ValueError as error:
        raise ConfigurationError(f"mqtt.url: {error}") from None
    try:
        check_topics(mqtt.topics)
    except ValueError as error:
        raise ConfigurationError(f"mqtt.topics: {error}") from None


def _check_name(what: str, name: str) -> None:
    is_plain = name.isprintable() and not set(name) & set("=,:*?[ ")
    if not is_plain or not 0 < len(name.encode()) <= limits.NAME_BYTES_MAX:
        rule = f"1 to {limits.NAME_BYTES_MAX} bytes, no space, control character or any of = , : * ? ["
        raise ConfigurationError(f"{what}: {name!r} is not a name: {rule}")


def _check_shared_name(name: str) -> None:
    if name and not re.fullmatch(r"[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?", name):
        raise ConfigurationError(
            f"node.shared_name: {name!r} is no name for a network: 1 to 63 letters, digits and hyphens, without .local"
        )


def _check_addresses(addresses: Mapping[str, str], *, is_plaintext_allowed: bool) -> None:
    """Reject duplicate listen addresses, and non-loopback ones unless `is_plaintext_allowed`.

    Nodes that bootstrap from initial_members without a secret have no common CA, and so cannot use TLS.
    """
    seen: dict[str, str] = {}
    for what, address in addresses.items():
        host, _ = split_address(address, what=what)
        if address in seen:
            raise ConfigurationError(f"{what}: {address} is already {seen[address]}; give each its own port")
        seen[address] = what
        if not is_loopback(host) and not is_plaintext_allowed:
            raise ConfigurationError(
                f"{what}: {address} can be reached from other machines, and nodes named by initial_members have no "
                "encryption and no identity check; start one node alone and let the others join (`raftberry invite`), "
                "or allow it with --insecure (security.insecure = true), or listen on 127.0.0.1, or set "
                "cluster.secret_file"
            )


def _check_members(config: Config) -> None:
    members = config.cluster.initial_members
    if config.peer.advertise:
        split_address(config.peer.advertise, what="peer.advertise")
    owners: dict[str, str] = {}
    for name, address in members.items():
        _check_name("cluster.initial_members", name)
        split_address(address, what=f"cluster.initial_members: {name}")
        if address in owners:
            both = f"{name} and {owners[address]} both have {address}"
            raise ConfigurationError(f"cluster.initial_members: {both}")
        owners[address] = name
    if config.cluster.secret_file:
        # A node that is not listed may start anew under its host name, or be invited.
        return
    if members and config.node.name not in members:
        names = ", ".join(sorted(members))
        raise ConfigurationError(
            f"cluster.initial_members: names {names}, but this node is {config.node.name!r}; "
            "set node.name (--name) to one of them, or add it"
        )
    own = members.get(config.node.name, "")
    if (
        own
        and config.peer.address == AUTO
        and not is_loopback(split_address(own, what="cluster.initial_members")[0])
    ):
        raise ConfigurationError(
            f"cluster.initial_members: this node is {own}, but listens for the others on "
            f"{config.listening('').peer.address} only; set peer.address (--peer-address 0.0.0.0:PORT), and "
            "client.address where clients are on other machines, or set cluster.secret_file"
        )


def _check_times(cluster: ClusterOptions) -> None:
    if cluster.heartbeat_ns * 2 > cluster.election_timeout_min_ns:
        raise ConfigurationError(
            f"cluster.heartbeat: {cluster.heartbeat_ns // _MS} ms is more than half of "
            f"cluster.election_timeout_min ({cluster.election_timeout_min_ns // _MS} ms): "
            "one late heartbeat would cause an election"
        )
    if cluster.election_timeout_min_ns >= cluster.election_timeout_max_ns:
        raise ConfigurationError(
            f"cluster.election_timeout_max: {cluster.election_timeout_max_ns // _MS} ms is not above "
            f"cluster.election_timeout_min ({cluster.election_timeout_min_ns // _MS} ms): votes would split"
        )


def _check_sizes(config: Config) -> None:
    storage = config.storage
    journal = config.journal
    lower_bounds = (
        ("storage.size_max", storage.size_max_bytes, _STORE_SIZE_MIN),
        ("journal.size_max", journal.base_bytes, _JOURNAL_SIZE_MIN),
        ("storage.checkpoint_bytes", storage.checkpoint_bytes, limits.MIB),
    )
    for what, size_bytes, size_bytes_min in lower_bounds:
        follows_disk = what == "storage.size_max" and size_bytes == 0
        if size_bytes < size_bytes_min and not follows_disk:
            least = f"{size_bytes_min // limits.MIB}MiB"
            raise ConfigurationError(f"{what}: {size_bytes} bytes is below the least, {least}")
    if storage.scrub_interval_ns and not storage.scrub_bytes_per_second:
        raise ConfigurationError(
            'storage.scrub_rate: at 0 the check would never end; storage.scrub_interval = "0s" disables it'
        )
    half = journal.base_bytes // 2
    for what, size_bytes in (
        ("storage.checkpoint_bytes", storage.checkpoint_bytes),
        ("watch.keep_bytes", config.watch.keep_bytes),
    ):
        if size_bytes > half:
            raise ConfigurationError(f"{what}: {size_bytes} bytes is above half of journal.size_max, {half}")


SECTIONS: Final[dict[str, type[Section]]] = {
    field.name: type(field.default)
    for field in msgspec.structs.fields(Config)
    if isinstance(field.default, Section)
}
