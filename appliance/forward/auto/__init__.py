"""`auto-forward`: the process that forwards for the leader, and the leader's side of it."""
