"""Floor 2: the time-series engine. It keeps series and their readings, in memory and in the store.

Invariant: it is deterministic, and knows nothing of the state machine that drives it. DESIGN.md has its parts.
"""
