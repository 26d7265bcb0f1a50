"""Parses MQTT messages into series, values and times, without a look at the node."""
