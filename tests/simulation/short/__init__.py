"""The short mode: schedules of a few seconds, whose faults are aimed at the rare moments of consensus."""
