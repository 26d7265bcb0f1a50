"""Tests that need more than node processes: machines with systemd, network namespaces, a browser, other programs.

`script/check` runs them.
"""
