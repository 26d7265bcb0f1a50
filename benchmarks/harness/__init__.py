"""The parts that loads share: the load client, the machine's counters, other versions and packages, and figures."""
