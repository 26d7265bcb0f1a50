"""Reading with the summaries of blocks, so that the cost of a query follows its answer."""
