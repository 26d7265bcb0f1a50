"""The spool: what a node takes without a majority waits on its own disk, and is merged later."""
