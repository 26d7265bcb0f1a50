"""Names of series: their rules and spelling, globs, and the names made from tags or for roll-ups."""
