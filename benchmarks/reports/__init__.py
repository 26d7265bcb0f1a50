"""Turns measured figures into tables, charts and pages."""
