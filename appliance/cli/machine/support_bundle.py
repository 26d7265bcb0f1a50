"""The support bundle: a .tar.gz with what it takes to diagnose a node from afar.

Invariant: it holds no secret. It asks only for what the node shows without secrets, and removes all that still looks
like one.
"""

from __future__ import annotations

import io
import json
import platform
import re
import shutil
import subprocess
import tarfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import BinaryIO, Final

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from appliance import __version__
from appliance.cli.cluster import survey
from appliance.cli.output import Row
from appliance.cli.settings import settings_script
from appliance.errors import RaftberryError
from appliance.host import container, manual
from appliance.host.journald import RECENT_LINES
from appliance.limits import ALARM_EVENTS_MAX
from appliance.node.access.lock_tokens import PREFIX as LOCK_PREFIX
from appliance.node.access.tokens import INVITE_PREFIX, SECRET_PREFIX, TOKEN_PREFIX
from appliance.rpc.methods import (
    GET_AUTO_FORWARD,
    GET_STATUS,
    LIST_ALARMS,
    LIST_ARRIVALS,
    LIST_MEMBERS,
    LIST_SERIES,
)
from appliance.times.text import format_time
from raftberry.v1 import alarm_pb2, reading_pb2
from raftberry_grpc.connection import Connection

RUNTIME_JOURNALS: Final = Path("/run/log/journal")
"""The folder of journals in memory, each named by a machine id. journald removes its own when it moves to the disk."""

_SECRET: Final = re.compile(
    rf"(?:{TOKEN_PREFIX}|{INVITE_PREFIX}|{SECRET_PREFIX}|{LOCK_PREFIX}|(?i:bearer )"
    r"|raftberry_session=|(?:raftberry_|#)login=|page_key=)[\w\-.=]+"
    # Telegraf tags a reading with the URL that it has asked, which then is in the sensor's name.
    r"|(?<=://)[^\s/@:]*+:[^\s\"]{1,128}(?=@)"
    r"|-----BEGIN [^-]+-----.*?-----END [^-]+-----"
    # The end of a private key whose first lines are missing from the log. A checksum in hex does not match.
    r"|(?<![A-Za-z0-9+/])(?![0-9a-f]{64})[A-Za-z0-9+/]{64}(?![A-Za-z0-9+/])"
    r"|[^\n]*\n[^\n]*-----END [^-]+-----",
    re.DOTALL,
)


def write_bundle(
    file: BinaryIO, connection: Connection, findings: Sequence[Row], *, configuration: str, log: str
) -> None:
    """Write the bundle. A part that the node refuses, as without a majority, holds the reason instead."""
    parts = {
        "findings.json": json.dumps(findings, indent=2),
        "machine.txt": f"raftberry {__version__}\n{platform.platform()}\n{platform.python_version()}\n",
        "configuration.toml": configuration,
        # The service's sandbox hides /proc/mounts.
        "mounts.txt": Path("/proc/self/mounts").read_text(errors="replace"),
        "log.txt": log,
    }
    fetchers: dict[str, Callable[[], str]] = {
        "status.json": lambda: _json(connection.call(GET_STATUS, GET_STATUS.request())),
        "problems.txt": lambda: "".join(f"{line}\n" for line in survey.alarms(survey.ask_all(connection))),
        "forwarding.json": lambda: _json(connection.call(GET_AUTO_FORWARD, GET_AUTO_FORWARD.request())),
        "members.json": lambda: _json(connection.call(LIST_MEMBERS, LIST_MEMBERS.request())),
        "arrivals.json": lambda: _json(connection.call(LIST_ARRIVALS, LIST_ARRIVALS.request())),
        "settings.sh": lambda: settings_script(connection),
        "alarm-history.json": lambda: _alarm_history(connection),
        "sensors.json": lambda: _newest_times(connection),
    }
    for name, fetch in fetchers.items():
        try:
            parts[name] = fetch()
        except RaftberryError as error:
            parts[name] = f"not available: {error}\n"
    with tarfile.open(fileobj=file, mode="w|gz") as archive:
        for name, text in sorted(parts.items()):
            content = without_secrets(text).encode(errors="replace")
            entry = tarfile.TarInfo(f"raftberry-support/{name}")
            entry.size = len(content)
            entry.mtime = int(time.time())
            entry.mode = 0o600
            archive.addfile(entry, io.BytesIO(content))


def _json(message: Message) -> str:
    return json.dumps(MessageToDict(message), indent=2)


def _alarm_history(connection: Connection) -> str:
    response = connection.call(LIST_ALARMS, alarm_pb2.ListAlarmsRequest(episode_limit=ALARM_EVENTS_MAX))
    return _json(alarm_pb2.ListAlarmsResponse(episodes=response.episodes))


def _newest_times(connection: Connection) -> str:
    """Return the time of each sensor's newest reading, as JSON. The read is local, so it needs no majority."""
    request = reading_pb2.ListSeriesRequest(consistency=reading_pb2.CONSISTENCY_LOCAL, include_text=True)
    newest_ns: dict[str, int] = {}
    for response in connection.collect(LIST_SERIES, request):
        for series in response.series:
            if series.reading_count and not series.roll_up_of:
                last_ns = series.last_time_unix_nano
                newest_ns[series.sensor] = max(last_ns, newest_ns.get(series.sensor, last_ns))
    return json.dumps({sensor: format_time(newest_ns[sensor]) for sensor in sorted(newest_ns)}, indent=2)


def without_secrets(text: str) -> str:
    return _SECRET.sub("[removed]", text)


def log_gap() -> str:
    """Return a notice if journald keeps its log only in memory, as on Raspberry Pi OS, else ""."""
    if not any(RUNTIME_JOURNALS.glob("?" * 32)):
        return ""
    return (
        "this machine keeps the system log in memory, so it has nothing from before its last start or power cut. "
        f'To keep it next time, see "Logs" in {manual.locate_page("docs/run/monitoring.md")}'
    )


def system_log() -> str:
    """Return the last lines of the service's systemd journal, or the reason why there are none."""
    command = shutil.which("journalctl")
    if command is None:
        return container.advice(
            installed="no journalctl here\n", in_container="see `docker logs raftberry`\n"
        )
    done = subprocess.run(
        [command, "-u", "raftberry", "-n", str(RECENT_LINES), "--no-pager", "-o", "short-iso"],
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
        timeout=30,
    )
    return done.stdout or done.stderr
