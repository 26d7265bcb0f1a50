"""The gRPC services of the client port, one module for each. They check a request and pass it to the node."""
