"""The way of a write by gRPC: from the bytes of a request to the operation for the log."""
