"""Readers of what is left in a damaged data directory. They write nothing, and do not use LMDB."""
