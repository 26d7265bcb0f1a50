"""Writes readings to the store: flushes the head, compacts segments, builds blocks and removes readings."""
