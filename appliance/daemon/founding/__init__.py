"""How a node gets its first cluster: from the cluster's secret, or anew on a clone of an image."""
