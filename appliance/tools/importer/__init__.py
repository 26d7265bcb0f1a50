"""Imports readings from files and from other databases.

Invariant: an import writes nothing before it has read and understood the whole source. A source that can be read in
two ways is refused. The message shows both ways and the option that chooses one.
"""
