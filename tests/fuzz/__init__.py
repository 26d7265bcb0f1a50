"""Hostile bytes for every decoder: valid bytes with small changes, and meaningless ones.

A decoder returns a value or raises one of our errors. It never crashes, hangs, or allocates what a few bytes claim.
CI runs this with hypothesis, with fixed examples in limited number; script/check fuzz runs longer and is guided by
coverage.
"""
