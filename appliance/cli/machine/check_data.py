"""check-data: lets script/install ask the new version about the data, while the old node still runs."""

from __future__ import annotations

import os

import click

from appliance.config.load import load
from appliance.node.recovery.old_data import refuse_old_directory


@click.command("check-data", hidden=True)
def check_data() -> None:
    """Fail if the configured data directory is too old for this version. It changes nothing."""
    refuse_old_directory(load(path=None, environment=os.environ, flags={}).data)
