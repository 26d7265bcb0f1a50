"""The warnings of destructive requests. Commands and pages show them, and compute none of their own."""
