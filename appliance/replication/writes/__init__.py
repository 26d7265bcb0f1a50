"""The path of a write through a node: queue, batch, pass to the leader, answer."""
