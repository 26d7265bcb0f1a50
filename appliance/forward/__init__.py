"""forward: readings sent on to a larger database, each at least once."""
