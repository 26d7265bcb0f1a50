"""Commands for the cluster itself: status, members, tokens, backups and recovery."""
