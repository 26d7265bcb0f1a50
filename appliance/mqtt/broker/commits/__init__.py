"""The way of the broker's changes and readings into the log. It does no I/O."""
