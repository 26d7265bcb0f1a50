"""The broker on an asyncio loop: its ports, connections and logins."""
