"""The configuration of a node: its sections, and how they are loaded and checked."""
