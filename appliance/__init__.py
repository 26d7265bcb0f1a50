"""Raftberry: a replicated store for sensor readings.

A write is acknowledged once it is on the disks of a majority.
"""

__version__ = "0.4.0"
