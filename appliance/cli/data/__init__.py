"""Commands for what the cluster stores: readings, series, keys, policies and alarms."""
