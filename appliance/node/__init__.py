"""Floor 5: the running node, with its cycle, commit pipeline, batches, waiting callers and watches."""
