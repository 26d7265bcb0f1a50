"""The work behind the larger commands: import, export, forward, drill and dev. Nothing here knows click."""
