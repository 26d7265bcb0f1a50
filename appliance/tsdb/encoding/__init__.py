"""Columns, chunks, keys and fields as bytes. Pure functions, on which the rest of the engine builds."""
