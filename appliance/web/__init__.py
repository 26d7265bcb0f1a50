"""The web port, on floor 6: metrics, health, the dashboard and its API."""
