"""The alarms as clients and pages see them: the service, its listing and its preview."""
