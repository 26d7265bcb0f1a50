"""Retention in the replicated state: policies, roll-ups and their time zones."""
