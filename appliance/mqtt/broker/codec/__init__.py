"""The packets of MQTT 3.1, 3.1.1 and 5, as a server reads and writes them. No I/O."""
