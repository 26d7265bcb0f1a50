"""Home Assistant's forms for InfluxDB and MQTT, filled in by the requests that its pages send."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, Final

import httpx

from tests.process.support.nodes import wait_for

FIELDS: Final = {
    "URL": "url",
    "Verify SSL certificate": "verify_ssl",
    "Database": "database",
    "Username": "username",
    "Password": "password",
    "SSL CA certificate": "ssl_ca_cert",
}
"""The names of the form's fields by their labels."""

_ROW: Final = re.compile(r"^\| ([^|`]+) \| `([^`]+)`", re.MULTILINE)


def values_of(page: str) -> dict[str, str]:
    """Return the values of the page's table, by the names of their fields."""
    section = page.partition("## Home Assistant")[2].partition("\n## ")[0]
    return {FIELDS[label]: value for label, value in _ROW.findall(section)}


class Owner:
    """The first user of a new Home Assistant."""

    def __init__(self, http: httpx.Client) -> None:
        """Wait until Home Assistant answers, create the user, and log in."""
        self._http = http
        wait_for("Home Assistant", self._is_up, timeout_s=300)
        client = {"client_id": f"{http.base_url}/"}
        user = {"name": "Owner", "username": "owner", "password": "owner", "language": "en"}
        code = self._post("/api/onboarding/users", json=user | client)["auth_code"]
        login = self._post("/auth/token", data={"grant_type": "authorization_code", "code": code} | client)
        http.headers["authorization"] = f"Bearer {login['access_token']}"

    def submit(self, values: dict[str, str], folder: Path) -> dict[str, Any]:
        """Open the form for InfluxDB 1, upload the certificate from the folder, and return the form's answer."""
        flow = self._open_form("influxdb")
        form = self._post(flow, json={"next_step_id": "configure_v1"})
        assert {field["name"] for field in form["data_schema"]} == set(values)
        certificate = folder / values["ssl_ca_cert"]
        upload = self._post("/api/file_upload", files={"file": (certificate.name, certificate.read_bytes())})
        typed = {"verify_ssl": values["verify_ssl"] == "on", "ssl_ca_cert": upload["file_id"]}
        answer = self._post(flow, json=values | typed)
        if answer["type"] == "form":
            self._http.delete(flow).raise_for_status()
        return answer

    def add_broker(self, host: str, user: str, password: str) -> None:
        """Fill in the form for MQTT. Port and protocol keep their defaults."""
        others = {"set_client_cert": False, "set_ca_cert": "off"}
        values = {"broker": host, "username": user, "password": password, "other_settings": others}
        answer = self._post(self._open_form("mqtt"), json=values)
        assert answer["type"] == "create_entry", answer

    def _open_form(self, integration: str) -> str:
        flows = "/api/config/config_entries/flow"
        return f"{flows}/{self._post(flows, json={'handler': integration})['flow_id']}"

    def _is_up(self) -> bool:
        try:
            return self._http.get("/api/onboarding").status_code == 200
        except httpx.TransportError:
            return False

    def _post(self, path: str, **content: Any) -> dict[str, Any]:
        answer = self._http.post(path, **content)
        assert answer.status_code == 200, (path, answer.status_code, answer.text)
        found: dict[str, Any] = answer.json()
        return found
