"""The walk through docs/start/getting-started.md, on three fresh machines and a phone: script/check walk."""
