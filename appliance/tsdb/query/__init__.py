"""Reads the readings of series from memory and from the store, in order of time, raw or aggregated."""
