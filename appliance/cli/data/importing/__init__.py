"""The command `import`: its options, its questions, and its checks against the cluster."""
