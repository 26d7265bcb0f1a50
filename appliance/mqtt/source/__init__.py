"""Reads a broker that the user already runs, the *source*."""
