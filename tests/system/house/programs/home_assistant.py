"""Home Assistant as a device: an action publishes the number, and a sensor that it discovers by MQTT shows it."""

from __future__ import annotations

import itertools
import json
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

import httpx

from tests.process.support.nodes import wait_for
from tests.system.home_assistant_form import Owner

PORT: Final = 8123


def main(name: str, host: str, user: str, password: str, program: str, folder: str) -> None:
    topic = f"house/{name}/count"
    Path(folder).mkdir()
    Path(folder, "configuration.yaml").touch()
    subprocess.Popen([program, "-c", folder, "--skip-pip"], env={**os.environ, "SETUP_PORT": str(PORT)})
    with httpx.Client(base_url=f"http://127.0.0.1:{PORT}", timeout=120, trust_env=False) as http:

        def publish(**message: object) -> bool:
            return http.post("/api/services/mqtt/publish", json={"qos": 1, **message}).is_success

        Owner(http).add_broker(host, user, password)
        sensor = json.dumps({"name": "Count", "state_topic": topic})
        discovery = "homeassistant/sensor/count/config"
        wait_for("its MQTT integration", lambda: publish(topic=discovery, payload=sensor, retain=True))
        for number in itertools.count(1):
            # The action also succeeds without an acknowledgement, so this device reports none.
            publish(topic=topic, payload=str(number))
            time.sleep(0.5)
            if http.get("/api/states/sensor.count").json().get("state") == str(number):
                print(f"got {number}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
