"""InfluxDB's line protocol, and the endpoints through which programs write it."""
