"""Inputs at the limits of every way in and out, and what they cost a real node."""
