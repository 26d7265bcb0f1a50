"""Salvage: a backup of all that can still be read in a damaged data directory. DESIGN.md has the steps."""
