"""HTTP to the servers of other programs."""
