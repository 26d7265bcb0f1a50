"""The parts that all writes over HTTP share: bodies, tokens, and the gathering of small writes."""
