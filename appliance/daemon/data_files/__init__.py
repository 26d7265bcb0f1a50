"""Prepares the files of journal and store for a serving phase: their maps, and their check after a crash."""
