"""Reads the sensors that are wired to this machine, stores their readings, and carries them into a new cluster."""
