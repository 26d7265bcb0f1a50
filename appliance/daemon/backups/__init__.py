"""Automatic backups: their schedule, their folder, and when they are a problem."""
