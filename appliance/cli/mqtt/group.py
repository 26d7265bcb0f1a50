"""mqtt: the group of all commands about MQTT."""

from __future__ import annotations

import click

from appliance.cli.mqtt.broker import broker
from appliance.cli.mqtt.client import client
from appliance.cli.mqtt.discovery import discovery
from appliance.cli.mqtt.ignore import ignore
from appliance.cli.mqtt.preview import preview
from appliance.cli.mqtt.retained import retained
from appliance.cli.mqtt.source import source
from appliance.cli.mqtt.user import user


@click.group(commands=[broker, user, client, retained, source, discovery, ignore, preview])
def mqtt() -> None:
    """Run the cluster's own MQTT broker, or read the broker that you have.

    \b
    Example: raftberry mqtt broker on
    """
