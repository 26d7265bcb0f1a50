"""Background work that bounds a node's use of its disk: checkpoints, compaction, trimming of the log."""
