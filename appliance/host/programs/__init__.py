"""Programs of the user that a command runs."""
