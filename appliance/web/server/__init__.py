"""The HTTP server: connections and their limits, and the checks that every request passes."""
