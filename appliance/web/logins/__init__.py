"""The senders of requests: logins, sessions and tokens."""
