"""Small helpers that know nothing of series, Raft or nodes."""
