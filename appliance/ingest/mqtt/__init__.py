"""Reads from the user's MQTT broker. A message is acknowledged when its readings are on disk on a majority."""
