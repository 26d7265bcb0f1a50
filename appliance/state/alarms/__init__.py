"""Alarms in the replicated state: rules, targets, instances and events."""
