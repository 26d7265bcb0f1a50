"""All of MQTT: the broker of the cluster, the source, and the way from their messages to readings."""
