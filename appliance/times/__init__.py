"""Clocks, times as text, calendar windows, and delays."""
