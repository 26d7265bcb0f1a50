"""The leader's part of alarms: it begins and ends them, and sends notifications and heartbeats."""
