"""The handlers of the addresses: records for the pages, and metrics, health and readings for programs."""
