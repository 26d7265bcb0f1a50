"""A plant with a long history, and all upkeep at once: script/check plant."""
