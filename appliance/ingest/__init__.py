"""Readings from programs and devices that speak other protocols than Raftberry's own."""
