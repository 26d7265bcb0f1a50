"""The web port, on floor 8: metrics, health, the dashboard and its API."""
