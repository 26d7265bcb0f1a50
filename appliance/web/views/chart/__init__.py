"""Answers requests for the points of a chart, and for the bars of a meter. route.py is the place to begin.

Invariant: an answer has at most POINTS_MAX points, or READINGS_MAX for a file, whatever is stored. A span with more
readings is drawn as the minimum, mean and maximum of windows.
All statistics come from the query engine, which also joins roll-ups to readings.
The answer comes from this node's own state. No other node is asked.
"""
