"""The series in memory: their stats, their refs, and the checks that a write passes before it changes them."""
