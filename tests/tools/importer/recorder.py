"""A database of Home Assistant's recorder."""

from __future__ import annotations

import json
import sqlite3
from pathlib import Path

SCHEMA = """
CREATE TABLE states_meta (metadata_id INTEGER PRIMARY KEY, entity_id TEXT);
CREATE TABLE state_attributes (attributes_id INTEGER PRIMARY KEY, shared_attrs TEXT);
CREATE TABLE states (state_id INTEGER PRIMARY KEY, metadata_id INTEGER, attributes_id INTEGER, state TEXT,
    last_updated_ts FLOAT);
CREATE TABLE statistics_meta (id INTEGER PRIMARY KEY, statistic_id TEXT, unit_of_measurement TEXT);
CREATE TABLE statistics (id INTEGER PRIMARY KEY, metadata_id INTEGER, start_ts FLOAT, mean FLOAT, state FLOAT,
    sum FLOAT, last_reset_ts FLOAT);
"""
HOUR = 1_709_283_600
"""1 March 2024, 09:00 UTC."""


class Recorder:
    """Writes a database as Home Assistant's recorder does."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.database = sqlite3.connect(path, isolation_level=None)
        self.database.executescript(SCHEMA)

    def add(self, entity: str, state: str | None, time_s: float | None, **attributes: object) -> None:
        """Record one state."""
        run = self.database.execute
        known = run("SELECT metadata_id FROM states_meta WHERE entity_id = ?", (entity,)).fetchone()
        number = (
            known[0] if known else run("INSERT INTO states_meta (entity_id) VALUES (?)", (entity,)).lastrowid
        )
        shared = run(
            "INSERT INTO state_attributes (shared_attrs) VALUES (?)", (json.dumps(attributes),)
        ).lastrowid
        run(
            "INSERT INTO states (metadata_id, attributes_id, state, last_updated_ts) VALUES (?, ?, ?, ?)",
            (number, shared, state, time_s),
        )

    def add_hours(
        self, name: str, unit: str | None, *hours: tuple[float, float | None, float | None]
    ) -> None:
        """Record statistics: start, mean, and a meter's state."""
        number = self.database.execute(
            "INSERT INTO statistics_meta (statistic_id, unit_of_measurement) VALUES (?, ?)", (name, unit)
        ).lastrowid
        self.database.executemany(
            "INSERT INTO statistics (metadata_id, start_ts, mean, state) VALUES (?, ?, ?, ?)",
            [(number, *hour) for hour in hours],
        )

    def add_sums(self, name: str, *hours: tuple[float | None, float]) -> None:
        """Record the state and the sum of a meter for each hour from HOUR on, the last hour first."""
        self.add_hours(name, "kWh")
        self.database.executemany(
            "INSERT INTO statistics (metadata_id, start_ts, state, sum) SELECT max(id), ?, ?, ? FROM statistics_meta",
            [(HOUR + 3600 * number, *hour) for number, hour in enumerate(hours)][::-1],
        )
