"""The Python SDK: its rates beside influxdb-client, its memory and its commits."""
