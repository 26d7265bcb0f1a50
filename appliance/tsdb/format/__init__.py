"""The engine's records in the store. README.md has a diagram of each."""
