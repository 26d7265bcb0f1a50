"""The way of a change of keys from a call to the log."""
