"""The programs of docs/programs, set up as the manual says, write to three secured nodes; one is killed meanwhile.

Run by script/check connect, in a network of its own: the nodes listen on every address there, as their web ports
speak TLS only then. Every write that was answered with 204 must be stored exactly once.
"""

from __future__ import annotations

import base64
import gzip
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
import tomllib
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import httpx

from tests.process.support.client import readings_of
from tests.process.support.nodes import ROOT, Cluster, Node, free_port, wait_for
from tests.system.home_assistant_form import Owner, values_of
from tests.system.shared_address import Expected, SharedAddress

NAME: Final = "raftberry-cluster.local"
WRITES: Final = 3
"""The number of acknowledged writes before the node is killed, and again after it."""

HOME_ASSISTANT_SENSORS: Final = """
template:
- trigger: {platform: time_pattern, seconds: /1}
  sensor: {name: Kitchen temperature, unit_of_measurement: °C, state: "{{ 20 + now().second / 4 }}"}
sensor:
- platform: influxdb
  host: raftberry-cluster.local
  port: 7442
  ssl: true
  ssl_ca_cert: /config/raftberry-ca.pem
  username: home-assistant
  password: rbt1_…
  database: raftberry
  scan_interval: 5
  queries:
  - name: Read back
    unit_of_measurement: K
    measurement: '"°C"'
    where: entity_id = 'kitchen_temperature' AND time > now() - 1h
    group_function: last
"""


class Trial:
    """The setting for one program: a folder with the CA's certificate, a token, and the address."""

    def __init__(
        self, folder: Path, build: Path, token: str, reading_token: str, address: SharedAddress
    ) -> None:
        self.folder, self.build, self.token, self.address = folder, build, token, address
        self.reading_token = reading_token
        self.environment = {**os.environ, "RAFTBERRY_TOKEN": token, "PYTHONUNBUFFERED": "1"}

    def program(self, name: str) -> str:
        """Return a file of docs/programs, adapted in the same way."""
        return self.adapted((ROOT / "docs" / "programs" / name).read_text("utf-8"))

    def adapted(self, found: str) -> str:
        """Put this trial's address, token and certificate in."""
        found = found.replace(f"{NAME}:7442", f"127.0.0.1:{self.address.port}").replace(NAME, "127.0.0.1")
        found = found.replace("7442", str(self.address.port)).replace("rbt1_…", self.token)
        return re.sub(r"/[\w/-]+/raftberry-ca\.pem", str(self.folder / "raftberry-ca.pem"), found)

    @contextmanager
    def running(self, *command: str | Path) -> Iterator[None]:
        """Run a program in its own process until the block ends."""
        with (self.folder / "output").open("ab") as output:
            process = subprocess.Popen(
                [str(part) for part in command],
                cwd=self.folder,
                env=self.environment,
                stdout=output,
                stderr=output,
            )
        try:
            yield
        finally:
            process.kill()
            process.wait()

    def write_while_killing(self) -> None:
        """Wait for writes, kill the node that took them, and wait for as many through another."""
        accepted = self.address.accepted
        wait_for("writes", lambda: len(accepted) >= WRITES)
        self.address.node.kill()
        count = len(accepted)
        wait_for("writes after the kill", lambda: len(accepted) >= count + WRITES)


def replay(trial: Trial, path: str, headers: dict[str, str], lines: str, unit_ns: int = 1) -> None:
    """Send lines again and again with another TIME, each until it is answered 204; a node is killed meanwhile."""
    tls = httpx.create_ssl_context(verify=str(trial.folder / "raftberry-ca.pem"))
    url = f"https://127.0.0.1:{trial.address.port}{path}"
    first = time.time_ns() // 10**9 * 10**9 // unit_ns
    for number in range(2 * WRITES):
        if number == WRITES:
            trial.address.node.kill()
        body = lines.replace("TIME", str(first + number)).encode()
        is_packed = headers.get("Content-Encoding") == "gzip"
        status = 0
        while status != 204:
            content = iter([gzip.compress(body)]) if is_packed else body
            try:
                status = httpx.post(url, headers=headers, content=content, verify=tls, timeout=5).status_code
            except httpx.TransportError:
                time.sleep(0.5)


def telegraf(trial: Trial) -> None:
    """Send like Telegraf's output influxdb_v2 (http.go): in chunks, with retries until the answer is 204."""
    settings = tomllib.loads(trial.program("telegraf.conf"))["outputs"]["influxdb_v2"][0]
    assert settings["token"] == "$RAFTBERRY_TOKEN"
    headers = {
        "Authorization": f"Token {trial.token}",
        "User-Agent": "Telegraf/1.36.1 Go/1.25.1",
        "Content-Type": "text/plain; charset=utf-8",
        "Content-Encoding": "gzip",
        "Accept-Encoding": "gzip",
    }
    lines = (
        "cpu,cpu=cpu0,host=pi usage_idle=90,usage_user=3.5 TIME\n"
        'system,host=pi uptime_format="1:02",uptime=3720i TIME\n'
    )
    path = f"/api/v2/write?bucket={settings['bucket']}&org={settings['organization']}"
    replay(trial, path, headers, lines)


def proxmox(trial: Trial) -> None:
    """Send as PVE/Status/InfluxDB.pm does with the options of `pvesh create`."""
    words = shlex.split(trial.program("proxmox.sh").replace("\\\n", ""), comments=True)
    assert words[:2] == ["pvesh", "create"]
    options = dict(zip(words[3::2], words[4::2], strict=True))
    assert (options["--type"], options["--influxdbproto"]) == ("influxdb", "https")
    assert int(options["--port"]) == trial.address.port
    headers = {"Authorization": f"Token {options['--token']}", "User-Agent": "libwww-perl/6.68"}
    lines = "cpustat,object=nodes,host=pve cpu=0.0125,cpus=4 TIME\n"
    replay(trial, "/api/v2/write?org=proxmox&bucket=proxmox", headers, lines)


def openhab(trial: Trial) -> None:
    """Send as its add-on does through influxdb-java."""
    text = trial.program("openhab.cfg")
    settings = dict(line.split("=", 1) for line in text.splitlines() if not line.startswith("#"))
    assert settings["version"] == "V1"
    secret = base64.b64encode(f"{settings['user']}:{settings['password']}".encode()).decode()
    headers = {"Authorization": f"Basic {secret}", "Content-Type": "text/plain; charset=utf-8"}
    path = f"/write?db={settings['db']}&rp={settings['retentionPolicy']}&precision=n&consistency=one"
    replay(trial, path, headers, "Kitchen_Temperature,item=Kitchen_Temperature value=21.5 TIME")


def board(trial: Trial) -> None:
    """Send as the library of board.ino does with the four arguments of its client."""
    found = re.search(r'client\("[^"]+", "([^"]+)", "([^"]+)", "([^"]+)"\)', trial.program("board.ino"))
    assert found is not None
    organization, bucket, token = found.groups()
    headers = {"Authorization": f"Token {token}", "Content-Type": "text/plain", "Connection": "close"}
    path = f"/api/v2/write?org={organization}&bucket={bucket}&precision=s"
    replay(trial, path, headers, "temperature,device=balcony value=21.75 TIME\n", unit_ns=10**9)


def node_red(trial: Trial) -> None:
    flow = json.loads(trial.program("node-red.json"))
    port = free_port()
    home = trial.folder / "home"
    home.mkdir()
    settings = {
        "uiPort": port,
        "uiHost": "127.0.0.1",
        "telemetry": {"enabled": False},
        "nodesDir": str(trial.build / "node_modules/node-red-contrib-influxdb"),
    }
    (home / "settings.js").write_text(f"module.exports = {json.dumps(settings)}")
    for node in flow:
        if node["type"] == "influxdb":
            node["credentials"] = {"username": "node-red", "password": trial.token}
    url = f"http://127.0.0.1:{port}/flows"

    def is_up() -> bool:
        try:
            return httpx.get(url).status_code == 200
        except httpx.TransportError:
            return False

    with trial.running("node", trial.build / "node_modules/node-red/red.js", "--userDir", home):
        wait_for("Node-RED", is_up)
        assert httpx.post(url, json=flow, timeout=30).status_code == 204
        trial.write_while_killing()


def glances(trial: Trial) -> None:
    settings = trial.program("glances.conf")
    (trial.folder / "glances.conf").write_text(settings)
    command = settings.splitlines()[0].removeprefix("# glances ")
    with trial.running(trial.build / "python/bin/glances", *command.split()):
        trial.write_while_killing()


def home_assistant(trial: Trial) -> None:
    """Fill in its form, let it write a sensor that changes every second, and read that back with its own sensor."""
    sensors = trial.adapted(HOME_ASSISTANT_SENSORS).replace(trial.token, trial.reading_token)
    (trial.folder / "configuration.yaml").write_text(trial.program("home-assistant.yaml") + sensors, "utf-8")
    values = values_of(trial.adapted((ROOT / "docs/write/connect.md").read_text("utf-8")))
    port = free_port()
    trial.environment["SETUP_PORT"] = str(port)
    with (
        trial.running(trial.build / "hass/bin/hass", "-c", trial.folder, "--skip-pip"),
        httpx.Client(base_url=f"http://127.0.0.1:{port}", timeout=120) as http,
    ):
        owner = Owner(http)
        for wrong in (trial.reading_token, "rbt1_unknown"):
            answer = owner.submit(values | {"password": wrong}, trial.folder)
            assert answer.get("errors") == {"base": "invalid_auth"}, answer
        answer = owner.submit(values, trial.folder)
        assert answer["type"] == "create_entry", answer
        wait_for("its query", lambda: ("sensor.read_back", "K") in trial.address.expected(), timeout_s=300)
        trial.write_while_killing()
    expected = trial.address.expected()
    written = list(expected["sensor.kitchen_temperature", "°C"].values())
    assert all(values in written for values in expected["sensor.read_back", "K"].values())


def javascript(name: str, trial: Trial) -> None:
    (trial.folder / name).write_text(trial.program(name))
    trial.environment["NODE_EXTRA_CA_CERTS"] = "raftberry-ca.pem"
    with trial.running("node", name):
        trial.write_while_killing()


def python(name: str, trial: Trial) -> None:
    (trial.folder / "sensor.py").write_text(trial.program(name))
    with trial.running(trial.build / "python/bin/python", "sensor.py"):
        trial.write_while_killing()


def python_v3(trial: Trial) -> None:
    """Run the page's program for influxdb3-python with the route of InfluxDB 3, which is not its default."""
    program = trial.program("influxdb3.py").replace("token=token,", "token=token, write_use_v2_api=False,")
    (trial.folder / "sensor.py").write_text(program)
    with trial.running(trial.build / "python/bin/python", "sensor.py"):
        trial.write_while_killing()
    assert {url.path for url, _ in trial.address.accepted} == {"/api/v3/write_lp"}


def curl(trial: Trial) -> None:
    page = (ROOT / "docs/write/connect.md").read_text("utf-8")
    lines = map(str.strip, page.splitlines())
    repeat(trial, trial.adapted(next(line for line in lines if line.startswith("curl "))))


def influx(trial: Trial) -> None:
    trial.environment["PATH"] += f":{trial.build / 'debian/usr/bin'}"
    repeat(trial, trial.program("influx.sh"))


def repeat(trial: Trial, commands: str) -> None:
    """Run a command that ends after one write, again and again."""
    with trial.running("bash", "-uc", f"while sleep 0.2; do\n{commands}\ndone"):
        trial.write_while_killing()


PROGRAMS: Final[dict[str, Callable[[Trial], None]]] = {
    "curl": curl, "influx": influx, "telegraf": telegraf, "proxmox": proxmox, "openhab": openhab, "board": board,
    "influxdb": partial(python, "influxdb1.py"), "influxdb-client": partial(python, "influxdb.py"),
    "influxdb3-python": partial(python, "influxdb3.py"), "npm-influx": partial(javascript, "influx.js"),
    "npm-influxdb-client": partial(javascript, "influxdb-client.js"),
    "influxdb3-python-v3": python_v3,
    "home-assistant": home_assistant, "glances": glances, "node-red": node_red,
}  # fmt: skip


def check(expected: Expected, node: Node) -> int:
    """Check that every reading is stored once, and return their number. A retry may repeat one without a time."""
    count = 0
    for (sensor, metric), times in expected.items():
        readings = readings_of(node.channel, sensor, metric)
        untimed = Counter(times.pop(None, []))
        assert untimed <= Counter(value for _, value in readings), (sensor, metric, untimed, readings)
        stored = [each for each in readings if each[0] in times]
        assert sorted(time_ns for time_ns, _ in stored) == sorted(times), (sensor, metric)
        assert all(value in times[time_ns] for time_ns, value in stored), (sensor, metric)
        count += untimed.total() + len(stored)
    assert count
    return count


def main(build: Path, names: list[str]) -> None:
    work = build / "work"
    shutil.rmtree(work, ignore_errors=True)
    with Cluster(work / "cluster", secured=True) as cluster:
        for node in cluster.nodes:
            node.web_address = node.web_address.replace("127.0.0.1", "0.0.0.0")
        cluster.form()
        token = cluster.nodes[0].token("programs", "--write", "*")
        reading_token = cluster.nodes[0].token("readers", "--read", "*")
        authority = cluster.nodes[0].command("token", "ca").stdout
        for name in names or PROGRAMS:
            folder = work / name
            folder.mkdir()
            (folder / "output").touch()
            (folder / "raftberry-ca.pem").write_text(authority)
            with SharedAddress(cluster, folder / "raftberry-ca.pem") as address:
                try:
                    PROGRAMS[name](Trial(folder, build, token, reading_token, address))
                except AssertionError:
                    print((folder / "output").read_text("utf-8", "replace")[-3000:])
                    raise
            for node in cluster.nodes:
                if not node.is_running:
                    node.serve()
            count = check(address.expected(), cluster.nodes[1])
            print(
                f"{name}: {len(address.accepted)} writes with {count} readings were answered 204: all are there"
            )
    shutil.rmtree(work)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
