"""Tells the usual pauses of a sender from its outages."""
